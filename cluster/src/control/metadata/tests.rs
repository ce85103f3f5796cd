use rookery_metadata::testing::{Fault, NoTime, metadata};
use rookery_metadata::{Created, machine};

use super::*;

#[tokio::test]
async fn a_node_that_cannot_read_the_metadata_does_not_register() {
    let (metadata, fake) = metadata(vec![Fault::Unavailable; 10_000]);
    let node = NodeMetadata::new(metadata.impatient(), NodeId(1), NodeCard::default(), Arc::new(|_, _| Ok(())));
    assert_eq!(node.register().await, Err(ProposeError::Unavailable));
    assert_eq!(fake.seen.lock().unwrap().len(), 0, "nothing was proposed");
}

/// The node's own copy of the metadata does not have its earlier incarnations.
#[tokio::test]
async fn a_node_registers_though_an_earlier_answer_was_lost() {
    let (metadata, fake) = metadata(vec![]);
    let add = CommandBody::AddNode { name: "a".into(), key_hash: [1; 32], join_token: None, voter_eligible: true };
    assert_eq!(metadata.propose(add).await.unwrap().1, Outcome::Created(Created::Node(NodeId(1))));
    let start = |begin: Begin| {
        let metadata =
            Metadata::new(fake.clone(), machine().1, Arc::new(NoTime), Arc::new(rookery_base::rng::SystemRng));
        NodeMetadata::new(metadata.impatient(), NodeId(1), NodeCard::default(), begin)
    };
    let group = fake.clone();
    let node = start(Arc::new(move |_, next| {
        if next == IncarnationNumber(1) {
            // From the end: the answer to the proposal is lost, and its retries fail.
            *group.faults.lock().unwrap() = [vec![Fault::Unavailable; 10_000], vec![Fault::LostAnswer]].concat();
        }
        Ok(())
    }));
    assert_eq!(node.register().await, Err(ProposeError::Unknown));
    fake.faults.lock().unwrap().clear();
    let incarnation = |incarnation| Incarnation { node: NodeId(1), number: IncarnationNumber(incarnation) };
    assert_eq!(node.register().await, Ok(incarnation(2)));
    let restarted = start(Arc::new(|_, _| Ok(())));
    assert_eq!(restarted.register().await, Err(ProposeError::Unavailable), "it starts again with incarnation 1");
    assert_eq!(restarted.register().await, Ok(incarnation(3)));
}
