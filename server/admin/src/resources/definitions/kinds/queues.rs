//! Named queues.

use serde_json::{Value, json};

use crate::api::ApiResult;
use crate::api::parse::new_name;
use crate::api::view::View as _;
use crate::resources::definitions::Spec;
use crate::resources::definitions::resource::{Place, Resource};
use crate::resources::queues::actions::{PARTITION_BYTES, message};

pub struct Queues;

impl Resource for Queues {
    fn spec(&self) -> Spec {
        Spec {
            kind: "queue",
            parent: "broker",
            section: "queues",
            key: "name",
            parameters: &["queue"],
            create: "createQueue",
            update: "updateQueue",
            delete: "deleteQueue",
            defaults: json!({"partitions": 1, "partition_bytes": PARTITION_BYTES, "when_full": "broker"}),
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        let all = parent.caller.state.queues_of(parent.broker()?.id);
        Ok(all.into_iter().flat_map(|all| all.iter()).map(|it| it.name.clone()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let queue = at.caller.state.find_queue(at.broker()?.id, &new_name(at.name())?)?;
        Ok(message(at.caller, queue, &[]).value())
    }
}
