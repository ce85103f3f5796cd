use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::*;
use crate::clock::{Clock, Moment};
use crate::consensus::{Applied, BoxFuture, Consensus, GroupStatus, ProposeError, Replicated};
use crate::control::{MetaPort, NodeMetadata};
use crate::ids::{GroupId, Incarnation, IncarnationNumber};
use crate::metadata::handle::machine;

/// A group with one replica, which first fails in the given ways.
struct Fake {
    machine: Mutex<(MetadataMachine, u64)>,
    faults: Mutex<Vec<Fault>>,
    seen: Mutex<Vec<Bytes>>,
}

#[derive(Clone, Copy)]
enum Fault {
    Unavailable,
    /// The command is applied, but the answer is lost.
    LostAnswer,
    Stopped,
}

impl Consensus for Fake {
    fn propose(&self, group: GroupId, command: Bytes) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        assert_eq!(group, GroupId::METADATA);
        self.seen.lock().unwrap().push(command.clone());
        let fault = self.faults.lock().unwrap().pop();
        let answer = match fault {
            Some(Fault::Unavailable) => Err(ProposeError::Unavailable),
            Some(Fault::Stopped) => Err(ProposeError::Stopped("damaged".into())),
            other => {
                let (machine, index) = &mut *self.machine.lock().unwrap();
                *index += 1;
                let outcome = machine.apply(LogIndex(*index), &command).unwrap();
                machine.applied(LogIndex(*index));
                let applied = Applied { index: LogIndex(*index), outcome };
                other.map_or(Ok(applied), |_| Err(ProposeError::Unknown))
            }
        };
        Box::pin(async move { answer })
    }

    fn linearize(&self, _: GroupId) -> BoxFuture<'_, Result<LogIndex, ProposeError>> {
        let answer = match self.faults.lock().unwrap().pop() {
            Some(_) => Err(ProposeError::Unavailable),
            None => Ok(LogIndex(self.machine.lock().unwrap().1)),
        };
        Box::pin(async move { answer })
    }

    fn confirm_leadership(&self, _: GroupId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Ok(()) })
    }
    fn status(&self, _: GroupId) -> GroupStatus {
        GroupStatus::default()
    }
    fn changed(&self, _: GroupId, _: GroupStatus) -> BoxFuture<'_, GroupStatus> {
        Box::pin(std::future::pending())
    }
    fn change_membership(&self, _: GroupId, _: Vec<NodeId>, _: Vec<NodeId>) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Ok(()) })
    }
    fn transfer_leader(&self, _: GroupId, _: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async { Ok(()) })
    }
}

struct NoTime;

impl Clock for NoTime {
    fn now(&self) -> Moment {
        Moment::default()
    }
    fn wall(&self) -> UnixMillis {
        UnixMillis(77)
    }
}

fn metadata(mut faults: Vec<Fault>) -> (Metadata, Arc<Fake>) {
    faults.reverse();
    let (machine, view) = machine();
    let (machine, faults, seen) = (Mutex::new((machine, 0)), Mutex::new(faults), Mutex::default());
    let fake = Arc::new(Fake { machine, faults, seen });
    let metadata = Metadata::new(fake.clone(), view, Arc::new(NoTime), Arc::new(crate::rng::SystemRng));
    (metadata.impatient(), fake)
}

#[tokio::test]
async fn a_retry_carries_the_same_bytes_and_is_applied_once() {
    let (metadata, fake) = metadata(vec![Fault::Unavailable, Fault::LostAnswer, Fault::Unavailable]);
    let (index, outcome) = metadata.propose(create_account(1)).await.unwrap();
    assert_eq!((index, outcome), (LogIndex(2), Outcome::Created(Created::Account(ACCOUNT))));
    let seen = fake.seen.lock().unwrap().clone();
    assert!(seen.len() == 4 && seen.iter().all(|bytes| *bytes == seen[0]));
    assert_eq!(Command::decode(&seen[0]).unwrap().at, UnixMillis(77));
    assert_eq!(metadata.view().account(ACCOUNT).unwrap().created_on, UnixMillis(77));
    assert_eq!(metadata.wait_applied(index).await.unwrap().applied(), index);
}

#[tokio::test]
async fn what_may_have_been_written_is_never_called_unwritten() {
    let (metadata, _) = metadata(vec![Fault::Unavailable; 10_000]);
    assert_eq!(metadata.propose(create_account(1)).await, Err(ProposeError::Unavailable));
    let lost_once = [vec![Fault::LostAnswer], vec![Fault::Unavailable; 10_000]].concat();
    let (metadata, _) = super::handle::metadata(lost_once);
    assert_eq!(metadata.propose(create_account(1)).await, Err(ProposeError::Unknown));
    let (metadata, _) = super::handle::metadata(vec![Fault::LostAnswer, Fault::Stopped]);
    assert_eq!(metadata.propose(create_account(1)).await, Err(ProposeError::Unknown));
}

#[tokio::test]
async fn a_node_that_cannot_read_the_metadata_does_not_register() {
    let (metadata, fake) = metadata(vec![Fault::Unavailable; 10_000]);
    let node = NodeMetadata::new(metadata.impatient(), NodeId(1), NodeCard::default(), Arc::new(|_, _| Ok(())));
    assert_eq!(node.register().await, Err(ProposeError::Unavailable));
    assert_eq!(fake.seen.lock().unwrap().len(), 0, "nothing was proposed");
}

/// A leader of 0.1.0 sends a new node the metadata only after it has registered, so the node does not know its earlier
/// incarnations.
#[tokio::test]
async fn a_node_registers_though_an_earlier_answer_was_lost() {
    let (metadata, fake) = metadata(vec![]);
    let add = CommandBody::AddNode { name: "a".into(), key_hash: [1; 32], join_token: None, voter_eligible: true };
    assert_eq!(metadata.propose(add).await.unwrap().1, Outcome::Created(Created::Node(NodeId(1))));
    let start = || {
        let metadata = Metadata::new(fake.clone(), machine().1, Arc::new(NoTime), Arc::new(crate::rng::SystemRng));
        NodeMetadata::new(metadata.impatient(), NodeId(1), NodeCard::default(), Arc::new(|_, _| Ok(())))
    };
    let node = start();
    node.register_before_catching_up(true);
    // From the end: the read fails, the answer to the proposal is lost, and its retries fail.
    *fake.faults.lock().unwrap() =
        [vec![Fault::Unavailable; 10_000], vec![Fault::LostAnswer, Fault::Unavailable]].concat();
    assert_eq!(node.register().await, Err(ProposeError::Unknown));
    fake.faults.lock().unwrap().clear();
    let incarnation = |incarnation| Incarnation { node: NodeId(1), number: IncarnationNumber(incarnation) };
    assert_eq!(node.register().await, Ok(incarnation(2)));
    let restarted = start();
    assert_eq!(restarted.register().await, Err(ProposeError::Unavailable), "it starts again with incarnation 1");
    assert_eq!(restarted.register().await, Ok(incarnation(3)));
}

#[tokio::test]
async fn a_request_that_was_carried_out_answers_again() {
    let (metadata, _) = metadata(vec![]);
    let (first, a) = metadata.propose_as(RequestId(1), create_account(1)).await.unwrap();
    let (second, b) = metadata.propose_as(RequestId(1), create_account(1)).await.unwrap();
    assert_eq!((second.0 - first.0, a), (1, b));
}

#[tokio::test]
async fn what_is_too_large_is_not_sent() {
    let (metadata, fake) = metadata(vec![]);
    let jtis = vec!["x".repeat(100); 1000];
    assert_eq!(metadata.propose(CommandBody::Revoke { broker: BROKER, jtis }).await, Err(ProposeError::TooLarge));
    assert_eq!(fake.seen.lock().unwrap().len(), 0);
}

#[tokio::test]
async fn a_read_waits_for_a_leader() {
    let (metadata, fake) = metadata(vec![]);
    metadata.propose(create_account(1)).await.unwrap();
    fake.faults.lock().unwrap().push(Fault::Unavailable);
    assert!(metadata.read().await.unwrap().account(ACCOUNT).is_some());
    assert_eq!(metadata.wait_applied(LogIndex(9)).await.err(), Some(ProposeError::Unavailable));
}

#[tokio::test]
async fn a_command_that_nodes_may_not_know_is_not_written_to_the_log() {
    let (metadata, fake) = metadata(vec![]);
    metadata.propose(create_account(1)).await.unwrap();
    let restore = || CommandBody::Restore { entries: vec![] };
    let (_, outcome) = metadata.propose(restore()).await.unwrap();
    assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    assert_eq!(fake.seen.lock().unwrap().len(), 1);
    metadata.propose(CommandBody::RaiseLevel { to: Level::BACKUPS }).await.unwrap();
    assert_eq!(metadata.propose(restore()).await.unwrap().1, Outcome::Done);
}

#[tokio::test]
async fn a_field_that_a_node_may_not_know_is_not_written_to_the_log() {
    let (metadata, fake) = metadata(vec![]);
    let start = |number, version: &str| {
        let card = NodeCard { version: version.into(), ..NodeCard::default() };
        CommandBody::RegisterIncarnation { node: NodeId(1), incarnation: IncarnationNumber(number), card }
    };
    let run = async |body| metadata.propose(body).await.unwrap().1.into_result();
    for body in [create_account(1), create_namespace(1, "ns"), add_node(1), add_node(2), start(1, "0.1.0")] {
        run(body).await.unwrap();
    }
    let hook = HookRules { topics: vec!["a".into()], deliver_on_failure: false };
    let settings = BrokerSettings { hook: hook.clone(), ..BrokerSettings::default() };
    let keys = vec![new_key(1), new_key(2)];
    let with_field = CommandBody::CreateBroker { id: BROKER, namespace: NAMESPACE, name: name("b"), settings, keys };
    let limits = vec![("of_a_later_release".to_owned(), 1)];
    let change = Box::new(CommandBody::ChangeBroker { id: BROKER, patch: BrokerPatch::default(), limits });
    let with_limit = CommandBody::Administer(Administer::Audited { event: AuditEvent::default(), change });
    let refusal = async |body: &CommandBody| {
        let written = fake.seen.lock().unwrap().len();
        let message = run(body.clone()).await.unwrap_err().message;
        assert_eq!(fake.seen.lock().unwrap().len(), written, "{message}");
        message
    };

    run(CommandBody::RaiseLevel { to: Level(9) }).await.unwrap();
    let expected = "this needs Rookery 0.2.0 on every node, but node node1 runs 0.1.0; upgrade it first";
    assert_eq!(refusal(&with_field).await, expected);
    assert!(refusal(&with_limit).await.contains("node node1 runs 0.1.0"));
    run(start(2, "0.2.0")).await.unwrap();
    assert!(refusal(&with_field).await.contains("needs level 10"), "a node of 0.1.0 could still join");
    run(CommandBody::RaiseLevel { to: Level::TAGGED_RECORDS }).await.unwrap();
    run(with_field).await.unwrap();
    assert_eq!(metadata.view().hook_rules(BROKER), hook);
}
