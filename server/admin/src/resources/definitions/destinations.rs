//! Checks the destinations of push subscriptions before `apply` makes its first change.

use futures_util::future::join_all;
use rookery_metadata::{Push, PushKind};
use rookery_proto::admin::DefinitionProblem;

use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiResult, Caller};

const PARALLEL_CHECKS: usize = 8;

/// A push subscription that a plan creates or updates.
pub struct Destination {
    /// The position of its definition.
    pub index: u32,
    pub broker: BrokerRef,
    pub push: Push,
}

/// Returns the first failures. A check can create a table or a topic, so each one has an audit record.
pub async fn check(caller: &Caller, mut all: Vec<Destination>) -> ApiResult<Vec<DefinitionProblem>> {
    all.retain(|it| match it.push.target.destination.kind {
        PushKind::Postgres | PushKind::Kafka => true,
        // A new broker has no key to sign the request yet.
        PushKind::Http => caller.state.broker(it.push.broker).is_some(),
        // The dry run has checked it.
        PushKind::Ingest => false,
    });
    let mut problems = Vec::new();
    for batch in all.chunks(PARALLEL_CHECKS) {
        let mut checks = Vec::new();
        for Destination { broker, push, .. } in batch {
            let about = |it: &Caller| it.about_broker(broker).setting("name", Some(&push.name));
            caller.next_call().audited(Access::USER, "check push destination", about).await?.note_intent().await?;
            checks.push(caller.cluster.try_push(push));
        }
        let results = join_all(checks).await;
        for (destination, result) in batch.iter().zip(results) {
            if let Err(why) = result {
                let message = format!("url: the check of the destination failed: {why}");
                problems.push(DefinitionProblem { index: destination.index, message });
            }
        }
        if !problems.is_empty() {
            break;
        }
    }
    Ok(problems)
}
