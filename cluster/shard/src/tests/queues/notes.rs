//! Notes, and what can be done to a session that has one.

use super::*;
use crate::worker_api::Home;

const ROOM: u64 = 4096;
const REFUSED: Outcome = Outcome::Refused(Refusal::Superseded);

impl Client {
    fn note(&self) -> NoteId {
        NoteId::Session(self.session)
    }

    fn keeper(&self) -> Keeper {
        Keeper { incarnation: self.on, epoch: self.epoch }
    }
}

fn set(value: &str) -> Vec<Edit> {
    vec![Edit::Set("f".to_owned(), Bytes::copy_from_slice(value.as_bytes()))]
}

fn join(filter: &str) -> SessionChange {
    SessionChange::Subscribe(Subscribing {
        filters: vec![filter.into()],
        options: 1,
        most: 2,
        limits: ShardLimits::share(0, 0, 1),
    })
}

impl Shard {
    /// Also checks that a snapshot gives the same indexes.
    fn act(&mut self, action: NoteAction) -> Outcome {
        let outcome = self.apply(&Command::Note(NoteCommand { broker: BROKER, room: ROOM, action }.into()).encode());
        assert_eq!(ShardState::restore(&self.state().snapshot()).unwrap().notes, self.state().notes);
        let is_away = |note: &&Note| note.stage == Stage::Open && self.state().holder(&note.key).is_none();
        assert_eq!(self.state().noted_away(), self.state().notes.all().values().filter(is_away).count());
        outcome
    }

    fn open(&mut self, client: &Client, is_lossless: bool) -> Outcome {
        let (id, by, client, label) = (client.note(), client.keeper(), client.key.client.clone(), Some("ann".into()));
        self.act(NoteAction::Open { id, by, client, label, is_lossless, edits: Vec::new(), first: None })
    }

    fn noted(&mut self, client: &str, is_lossless: bool) -> Client {
        let client = self.subscriber(client, &[("t", 1)]);
        self.open(&client, is_lossless);
        client
    }

    /// The keepers that must be told, and whether a limit was in the way.
    fn change(&mut self, client: &Client, change: SessionChange) -> (Vec<Keeper>, bool) {
        let Outcome::Note(outcome) = self.act(NoteAction::Change(vec![client.session], change)) else { panic!() };
        let NoteOutcome::Changed { sessions, is_over_limit, .. } = *outcome else { panic!("{outcome:?}") };
        (sessions.into_iter().filter_map(|(.., keeper)| keeper).collect(), is_over_limit)
    }

    fn found(&self, among: Among) -> Vec<String> {
        self.state().noted(BROKER, &among, "").map(|it| it.note.key.client.to_string()).collect()
    }

    fn note(&self, client: &Client) -> &Note {
        self.state().note(client.note()).unwrap()
    }
}

#[test]
fn a_session_whose_node_has_died_is_found_changed_and_addressed() {
    let mut shard = Shard::new();
    let (a, b, _) = (shard.connect_at(A, "a", false), shard.noted("b", false), shard.subscriber("c", &[("g", 1)]));
    shard.open(&a, false);
    shard.apply(&Command::Expire { incarnation: A }.encode());
    assert_eq!(shard.change(&a, join("g")), (vec![a.keeper()], false));
    assert_eq!(shard.found(Among::Label("ann".into())), ["a", "b"]);
    assert_eq!([Among::Filter("g".into()), Among::Client("b".into())].map(|it| shard.found(it)), [["a"], ["b"]]);
    let ids = [a.session, b.session].map(|id| id.0.to_be_bytes()).concat();
    shard.publish(&[publish("g", "one"), Publish { to: Receivers::Sessions(&ids), ..publish("x", "two") }]);
    shard.change(&a, SessionChange::Unsubscribe(None));
    shard.publish(&[publish("g", "three")]);
    assert_eq!((shard.contents(&a), shard.contents(&b)), (vec!["one", "two"], vec!["two"]));
    assert_eq!(shard.machine.observer().bodies, 3);
    assert!(shard.found(Among::Filter("g".into())).is_empty());
}

#[test]
fn only_the_newest_connection_keeps_a_note_and_learns_what_its_worker_has_missed() {
    let mut shard = Shard::new();
    let old = shard.noted("a", false);
    shard.release(&old, KEEP);
    shard.change(&old, join("before"));
    let new = shard.connect_at(B, "a", false);
    shard.change(&old, SessionChange::Unsubscribe(Some(vec!["t".into()])));
    shard.act(NoteAction::End { id: old.note(), by: old.keeper() });
    assert_eq!(shard.open(&new, false), shard.open(&new, false));
    assert_eq!(shard.change(&new, join("after")).0, [new.keeper()]);
    assert_eq!((&shard.note(&new).unseen, shard.note(&new).lost_keepers), (&["t".into()].into(), 1));
    assert_eq!(shard.open(&old, false), REFUSED);
    assert_eq!(shard.act(NoteAction::Leave { id: old.note(), by: old.keeper(), edits: set("late") }), REFUSED);
}

#[test]
fn a_note_outlives_its_session_and_one_node_takes_it() {
    let mut shard = Shard::new();
    let client = shard.noted("a", false);
    let (id, edits) = (client.note(), Vec::new());
    let take = |from, by| NoteAction::Take { id, from, by, edits: edits.clone() };
    assert_eq!(shard.act(take(Some(A), B)), REFUSED);
    shard.act(NoteAction::Remove(vec![id]));
    shard.change(&client, SessionChange::Close(set("why")));
    assert!(shard.found(Among::All).is_empty() && shard.state().queue(client.session).is_none());
    assert_eq!(shard.open(&client, false), REFUSED);
    let leftover = Leftover { broker: BROKER, keeper: Some(A), is_unaware: true };
    assert_eq!(shard.state().leftovers(), &[(leftover, [id].into())].into());
    shard.act(NoteAction::Leave { id, by: client.keeper(), edits: Vec::new() });
    assert_eq!(shard.act(take(None, B)), shard.act(take(None, B)));
    assert_eq!(shard.act(take(None, A)), REFUSED);
    assert_ne!(shard.act(take(Some(B), A)), REFUSED);
    assert_eq!((shard.note(&client).lost_keepers, &shard.note(&client).fields["f"][..]), (0, &b"why"[..]));
    shard.act(NoteAction::Remove(vec![id]));
    assert_eq!(shard.state().notes, ShardState::default().notes);
}

#[test]
fn a_note_counts_in_the_memory_of_its_broker_until_it_is_removed() {
    let mut shard = Shard::new();
    let memory = |shard: &Shard| shard.state().tally(BROKER).memory;
    let client = shard.noted("a", false);
    shard.change(&client, SessionChange::Edit(set("")));
    let before = memory(&shard);
    shard.change(&client, SessionChange::Edit(set(&"x".repeat(1000))));
    assert_eq!(memory(&shard), before + 2000);
    assert_eq!(ShardState::restore(&shard.state().snapshot()).unwrap().tally(BROKER).memory, memory(&shard));
    shard.change(&client, SessionChange::Close(Vec::new()));
    assert!(memory(&shard) > 2000, "the note outlives its session");
    shard.act(NoteAction::Remove(vec![client.note()]));
    assert_eq!(memory(&shard), 0);
}

#[test]
fn a_lossless_session_ends_instead_of_losing_a_message() {
    for when_full in [WhenFull::DropNewest, WhenFull::DropOldest] {
        let mut shard = Shard::new();
        let clients = [shard.noted("strict", true), shard.noted("other", false)];
        clients.iter().for_each(|client| shard.release(client, KEEP));
        let mut three = append(0, &[publish("t", "x"); 3]);
        three.runs[0].limits = QueueLimits { most: QueueSize { messages: 1, bytes: 99 }, age: 0, when_full };
        shard.append(&three);
        assert_eq!(shard.note(&clients[0]).stage, Stage::Overflowed);
        assert_eq!(shard.found(Among::All), ["other"]);
    }
}

#[test]
fn limits_and_other_brokers_change_nothing_but_no_limit_prevents_an_end() {
    let (mut shard, large) = (Shard::new(), set(&"x".repeat(ROOM as usize)));
    let client = shard.noted("a", false);
    let over =
        [join("g"), join("g"), join("h"), SessionChange::Edit(large.clone())].map(|it| shard.change(&client, it).1);
    assert_eq!(over, [false, false, true, true]);
    let action = NoteAction::Change(vec![client.session], SessionChange::Close(large.clone()));
    shard
        .apply(&Command::Note(NoteCommand { broker: BrokerId(8), room: ROOM, action: action.clone() }.into()).encode());
    assert_eq!(shard.found(Among::All), ["a"]);
    shard.act(action);
    shard.act(NoteAction::Leave { id: client.note(), by: client.keeper(), edits: large });
    let Note { stage, keeper, fields, .. } = shard.note(&client);
    assert_eq!((*stage, *keeper, fields.len()), (Stage::Ended, None, 0));
}

#[test]
fn a_restore_keeps_notes_and_ends_lossless_sessions() {
    let (mut old, mut new) = (Shard::new(), Shard::new());
    let (strict, _) = (old.noted("strict", true), old.noted("other", false));
    let (home, entries) = (Home { incarnation: B, worker: WorkerId(0) }, old.state().copy(Cursor::START).entries);
    new.apply(&Command::Restore { home, entries }.encode());
    assert_eq!(new.found(Among::Filter("t".into())), ["other"]);
    assert_eq!((new.note(&strict).stage, new.note(&strict).keeper), (Stage::Ended, None));
}

#[test]
fn a_restore_of_one_broker_ends_lossless_sessions_even_if_a_part_is_repeated() {
    let mut old = Shard::new();
    old.noted("strict", true);
    old.noted("other", false);
    let action = TransferAction::Load(old.state().copy(Cursor::START).entries);
    let load = Command::Transfer(TransferCommand { broker: BROKER, step: LogIndex(1), action }.into()).encode();
    let mut new = Shard::at(Level::BROKER_MOVES, 1);
    for _ in 0..2 {
        new.apply(&load);
        assert_eq!(new.found(Among::All), ["other"]);
        assert_eq!(new.state().tally(BROKER).sessions, 1);
    }
}
