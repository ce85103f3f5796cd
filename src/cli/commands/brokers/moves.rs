//! `rookery broker move`.

use std::time::Duration;

use clap::{ArgGroup, Args};
use rookery_admin::resources::brokers::actions::moves::phase_of;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::plain;
use rookery_base::units;
use rookery_edge::auth::Lifetime;
use rookery_metadata::MovePhase;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::usage_client::UsageClient;
use rookery_proto::admin::{
    Broker, BrokerMove, BrokerUsage, CancelBrokerMoveRequest, CurrentUsageRequest, DescribeBrokerRequest,
    MoveBrokerRequest,
};
use rookery_telemetry::tell;

use super::show::{move_line, object, place, progress};
use crate::cli::Failure;
use crate::cli::args::{WhichBroker, seconds};
use crate::cli::commands::serve::stop_signal;
use crate::cli::connect::{Api, ApiOptions, block_on, call, request_id};
use crate::cli::output::{self, Output};

/// How often the command asks for the progress.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// The shortest time between two lines about one phase.
const TELL_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("goal").required(true).args(["home", "no_home", "cancel"])))]
pub struct MoveOptions {
    #[command(flatten)]
    which: WhichBroker,
    /// The new home region.
    #[arg(long, value_name = "REGION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    home: Option<String>,
    /// The failure that it tolerates there; default: zone.
    #[arg(long, value_parser = ["zone", "region"], ignore_case = true)]
    survive: Option<String>,
    /// What the new home does during a network partition. Default: unchanged, or `stop` with `--survive region`.
    #[arg(long, value_parser = ["stop", "serve"], ignore_case = true)]
    cut_off: Option<String>,
    /// With `--cut-off serve`: for how long, from 10s to 30d. Default: unchanged, or 24h.
    #[arg(long, value_name = "DURATION")]
    cut_off_limit: Option<Lifetime>,
    /// Let all nodes serve the broker.
    #[arg(long, conflicts_with_all = ["survive", "cut_off", "cut_off_limit"])]
    no_home: bool,
    /// Cancel the broker's move, unless it has already switched to the new home.
    #[arg(long, conflicts_with_all = ["survive", "cut_off", "cut_off_limit"])]
    cancel: bool,
    /// Return at once. `broker describe` shows the progress.
    #[arg(long, conflicts_with = "timeout")]
    no_wait: bool,
    /// Maximum time to wait, after which the command exits with code 4. The move continues.
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    timeout: Option<Duration>,
}

pub fn run(options: &ApiOptions, asked: &MoveOptions) -> Result<(), Failure> {
    let mut broker = send(&Api::find(options)?, asked)?;
    let line = match unfinished(&broker) {
        Some(moving) if asked.no_wait => format!("move of broker {} {}", broker.name, move_line(moving)),
        Some(_) => {
            broker = block_on(wait(options, asked, broker.clone()))?;
            if let Some(moving) = unfinished(&broker).filter(|it| !it.obstacle.is_empty()) {
                tell(&format!("warning: the cluster is still {}", plain(&progress(moving, None))));
            }
            outcome(asked, &broker, "now")?
        }
        None => outcome(asked, &broker, "already")?,
    };
    match options.output {
        Output::Json => output::json(&object(&broker)),
        Output::Table => output::print(&plain(&line)),
    }
    Ok(())
}

fn send(api: &Api, asked: &MoveOptions) -> Result<Broker, Failure> {
    let namespace = asked.which.namespace.clone();
    let broker = asked.which.name.clone();
    if asked.cancel {
        let message = CancelBrokerMoveRequest { namespace, broker, request_id: request_id() };
        return call!(api, BrokersClient.cancel_broker_move(message));
    }
    let message = MoveBrokerRequest {
        namespace,
        broker,
        home: asked.home.clone().unwrap_or_default(),
        no_home: asked.no_home,
        survive: asked.survive.clone().unwrap_or_default(),
        cut_off: asked.cut_off.clone().unwrap_or_default(),
        cut_off_limit: seconds(asked.cut_off_limit),
        request_id: request_id(),
    };
    call!(api, BrokersClient.move_broker(message))
}

fn unfinished(broker: &Broker) -> Option<&BrokerMove> {
    broker.last_move.as_ref().filter(|it| !phase_of(it).is_some_and(MovePhase::is_over))
}

/// The broker's move, while a command that follows the move `id` must wait for it.
fn awaited(broker: &Broker, id: u64) -> Option<&BrokerMove> {
    unfinished(broker).filter(|moving| match phase_of(moving) {
        Some(phase) if phase.is_paused() => true,
        // The broker is served, but a script's next move would be refused until the other copy is deleted.
        Some(MovePhase::Cleaning | MovePhase::Discarding) => moving.id == id && moving.obstacle.is_empty(),
        _ => moving.id == id,
    })
}

/// The last line of the command. Fails unless the broker is where the user wants it.
fn outcome(asked: &MoveOptions, broker: &Broker, adverb: &str) -> Result<String, Failure> {
    let name = &broker.name;
    let actual = place(&broker.home, &broker.survive);
    if asked.cancel {
        return Ok(format!("the move is cancelled; broker {name} still has {actual}"));
    }
    if actual == place(asked.home.as_deref().unwrap_or_default(), asked.survive.as_deref().unwrap_or_default()) {
        return Ok(format!("broker {name} {adverb} has {actual}"));
    }
    let what = match broker.last_move.as_ref().map_or("", |it| it.cancelled_because.as_str()) {
        "" => "another move has followed this one".to_owned(),
        reason => format!("the move has stopped, because {reason}"),
    };
    Err(Failure::refused(plain(&format!("{what}; broker {name} has {actual}"))))
}

async fn wait(options: &ApiOptions, asked: &MoveOptions, broker: Broker) -> Result<Broker, Failure> {
    let stop = stop_signal()?;
    let followed = tokio::time::timeout(asked.timeout.unwrap_or(Duration::MAX), follow(options, broker));
    let why = tokio::select! {
        followed = followed => match followed {
            Ok(result) => return result,
            Err(_) => "timed out",
        },
        () = stop => "interrupted",
    };
    Err(Failure::unknown(why).hint(if asked.cancel {
        "the cancellation continues; `rookery broker describe` shows its progress"
    } else {
        "the move continues; run the command again to wait for it, or stop it with --cancel"
    }))
}

/// Prints the progress of the broker's move. Returns the broker as it is at the end.
async fn follow(options: &ApiOptions, mut broker: Broker) -> Result<Broker, Failure> {
    let id = broker.last_move.as_ref().map_or(0, |it| it.id);
    let mut told = BrokerMove::default();
    let mut next_line = SystemClock.now();
    while let Some(moving) = awaited(&broker, id) {
        let is_new_phase = moving.phase != told.phase;
        if is_new_phase || (*moving != told && SystemClock.now() >= next_line) {
            let is_counting = !is_new_phase && phase_of(moving) == Some(MovePhase::Copying);
            let totals = if is_counting { totals(options, &broker).await } else { None };
            tell(&plain(&progress(moving, totals.as_ref())));
            told.clone_from(moving);
            next_line = SystemClock.now() + TELL_EVERY;
        }
        tokio::time::sleep(ASK_EVERY).await;
        broker = read_again(options, &broker).await?;
    }
    Ok(broker)
}

/// Tries until a node answers.
async fn read_again(options: &ApiOptions, broker: &Broker) -> Result<Broker, Failure> {
    let message = &DescribeBrokerRequest { namespace: broker.namespace.clone(), broker: broker.id.clone() };
    let mut has_warned = false;
    loop {
        // The token of --data-dir is short-lived, so each call makes a new one.
        let api = Api::find(options)?;
        match api.call_async(true, |via| async move { BrokersClient::new(via).describe(message.clone()).await }).await {
            Ok(broker) => return Ok(broker),
            Err(failure) if !failure.may_pass() => {
                return Err(Failure::unknown(format!("cannot follow the move of broker {}: {failure}", broker.name)));
            }
            Err(_) if has_warned => {}
            Err(failure) => {
                tell(&plain(&format!("warning: {}", failure.hint("the move continues; trying again"))));
                has_warned = true;
            }
        }
        tokio::time::sleep(TELL_EVERY).await;
    }
}

/// How much the broker has now; `None` if that is not known soon.
async fn totals(options: &ApiOptions, broker: &Broker) -> Option<BrokerUsage> {
    let message = &CurrentUsageRequest { namespace: broker.namespace.clone(), broker: broker.id.clone() };
    let api = Api::find(options).ok()?;
    let call = api.call_async(true, |via| async move { UsageClient::new(via).current(message.clone()).await });
    let mut reply = tokio::time::timeout(TELL_EVERY, call).await.ok()?.ok()?;
    if reply.complete { reply.brokers.pop() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_or_a_later_move_ends_the_wait_only_if_the_broker_is_served() {
        for (id, phase, obstacle, waits) in [
            (1, "copying", "no disk space", true),
            (1, "switching", "no leader", true),
            (1, "reverting", "no leader", true),
            (1, "cleaning", "", true),
            (1, "cleaning", "no leader", false),
            (1, "done", "", false),
            (1, "cancelled", "", false),
            (2, "copying", "", false),
            (2, "switching", "", true),
        ] {
            let moving = BrokerMove { id, phase: phase.into(), obstacle: obstacle.into(), ..BrokerMove::default() };
            let broker = Broker { last_move: Some(moving), ..Broker::default() };
            assert_eq!(awaited(&broker, 1).is_some(), waits, "{id} {phase} {obstacle}");
        }
    }
}
