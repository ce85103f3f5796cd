//! Moves the broker again and again, while the other faults go on.

use std::time::Duration;

use rookery_check::history::{Effect, Event};
use rookery_metadata::MovePhase;
use tonic::{Code, Status};

use crate::moves::Target;
use crate::time::ms;
use crate::world::World;

/// Moves the broker between `targets` for about `time`, and tries to cancel one move in three.
pub async fn keep_moving(world: World, targets: Vec<Target>, time: Duration) {
    let until = world.now() + time;
    let mut current = None;
    while !targets.is_empty() && world.now() < until && !world.has_failed() {
        let target = world.rng().pick(&targets);
        if target == current {
            continue;
        }
        if !is_accepted(&world, world.begin_move(target).await) {
            world.finish_move().await;
            world.pause(10, 200).await;
            continue;
        }
        // Without an effect, a move excuses no violation.
        let fault = world.number();
        let detail = format!("to {target:?}");
        world.record(Event::Fault { fault, kind: "move".to_owned(), nodes: Vec::new(), effect: Effect::None, detail });
        let cancels = world.rng().percent(33);
        let is_cancelled = cancels && cancel(&world).await;
        world.finish_move().await;
        if world.move_phase() == Some(MovePhase::Done) {
            current = target;
            if is_cancelled {
                world.fail("the broker has moved, although its move was cancelled".to_owned());
            }
        }
        world.record(Event::Healed { fault });
        world.pause(0, 2000).await;
    }
}

/// Returns whether it was in time.
async fn cancel(world: &World) -> bool {
    if world.rng().percent(70) {
        world.wait(ms(5000), || world.move_phase() != Some(MovePhase::Copying)).await;
    }
    let longest = 10 * (world.shape.distance + world.shape.sync_time);
    world.pause(0, longest.as_millis() as u64).await;
    is_accepted(world, world.cancel_move().await)
}

/// A call may be refused because a new home lacks live nodes, or it is too late to cancel.
fn is_accepted(world: &World, answer: Result<(), Status>) -> bool {
    if let Err(status) = &answer
        && status.code() != Code::FailedPrecondition
    {
        world.fail(format!("`broker move` has failed: {status}"));
    }
    answer.is_ok()
}
