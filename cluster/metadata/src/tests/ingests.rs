//! Ingests, their keys and their views.

use rookery_base::ids::IngestId;

use super::*;

const ID: IngestId = IngestId(7);

fn create(id: u64, text: &str) -> CommandBody {
    let stored = NewStored { hash: [id as u8; 32], client: "key".into(), issued: UnixMillis(1) };
    let key = NewIngestKey { scopes: KeyScopes::of(&[KeyScope::Ingest]), topics: vec!["#".into()], stored };
    let settings = Box::new(IngestSettings::new(Destination::Folder("/srv".into())));
    CommandBody::Ingest(IngestChange::Create { id: IngestId(id), broker: BROKER, name: name(text), settings, key })
}

fn view(text: &str, number: u32, digest: u8) -> CommandBody {
    let version = ViewVersion { name: text.into(), number, digest: [digest; 32] };
    CommandBody::Ingest(IngestChange::SetView { id: ID, view: IngestView { version, text: "yaml".into() } })
}

fn with_ingest() -> Log {
    let mut log = Log::with_broker();
    assert_eq!(log.refused(create(7, "readings")), RefusedKind::Precondition);
    log.done(CommandBody::RaiseLevel { to: Level::INGESTS_AND_HUBS });
    log.done(create(7, "readings"));
    log
}

#[test]
fn an_ingest_goes_with_its_keys_and_with_its_broker() {
    let mut log = with_ingest();
    assert_eq!(log.refused(create(8, "readings")), RefusedKind::AlreadyExists);
    log.done(create(8, "other"));
    log.done(CommandBody::Ingest(IngestChange::Delete { id: ID }));
    assert!(log.state.ingest(ID).is_none() && log.state.stored(&[7; 32]).is_none());
    assert!(log.state.stored(&[8; 32]).is_some());
    log.done(CommandBody::DeleteBroker { id: BROKER });
    assert_eq!(log.state.ingests().count(), 0);
}

#[test]
fn a_changed_view_needs_a_higher_version_even_after_its_removal() {
    let mut log = with_ingest();
    log.done(view("a", 1, 1));
    log.done(view("a", 1, 1));
    assert_eq!(log.refused(view("a", 1, 2)), RefusedKind::Precondition);
    log.done(view("a", 2, 2));
    assert_eq!(log.refused(view("a", 1, 1)), RefusedKind::Precondition);
    log.done(CommandBody::Ingest(IngestChange::RemoveView { id: ID, name: "a".into() }));
    assert_eq!(log.refused(view("a", 2, 3)), RefusedKind::Precondition);
    (0..MAX_VIEWS).for_each(|n| log.done(view(&format!("v{n}"), 1, 1)));
    assert_eq!(log.refused(view("a", 3, 3)), RefusedKind::LimitReached);
}

#[test]
fn snapshots_and_backups_have_ingests() {
    let mut log = with_ingest();
    log.done(view("a", 1, 1));
    let mut restored = Log::default();
    restored.done(CommandBody::RaiseLevel { to: Level::INGESTS_AND_HUBS });
    let mut next = Some(Cursor::START);
    while let Some(cursor) = next {
        let entries;
        (entries, next) = log.state.entries(cursor);
        restored.done(CommandBody::Restore { entries });
    }
    for state in [State::from_snapshot(&log.state.snapshot()).unwrap(), restored.state] {
        assert_eq!(state.ingest(ID), log.state.ingest(ID));
        assert_eq!(state.keys_of_ingest(ID, None).count(), 1);
    }
}
