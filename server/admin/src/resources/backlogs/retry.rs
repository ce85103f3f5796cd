//! Sends dead letters back. Those of a named queue move within their shard. Those of push subscriptions and links are
//! ordinary messages in some backlog: they are copied to where they came from, and only then removed.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use rookery_delivery::dead_letter::subscription_of;
use rookery_metadata::State;
use rookery_proto::admin::RetryDeadLettersReply as Reply;
use rookery_query::backlogs::{ReadBacklog, RetryDeadLetters, SeenEntry, SeenMessage, SendBack};
use rookery_shard::{Backlog, ClaimKey, Removal};

use super::actions::{MAX_MESSAGES, PAGE_BYTES, Selection, no_reply, remove_from_part};
use super::parts::{Owner, Place, ask};
use crate::api::{ApiError, ApiErrorKind, ApiResult, Writer};

const UNREADABLE: &str = "it cannot be read from the disk now";

/// Counts messages that stay in the backlog.
fn keep(reply: &mut Reply, count: u64, why: &str) {
    if reply.kept == 0 && count > 0 {
        why.clone_into(&mut reply.reason);
    }
    reply.kept += count;
}

/// Sends back some dead letters of each partition of a named queue.
pub(super) async fn jobs(caller: &Writer, owner: &Owner, parts: &[Backlog], selection: Selection) -> ApiResult<Reply> {
    let first = selection.keys().next().map(|&(part, queue)| Place { part, queue, position: 0 });
    let retries = selection.into_iter().map(|((part, queue), positions)| {
        ask(caller, &parts[part], RetryDeadLetters { partition: parts[part].key().clone(), queue, positions })
    });
    let mut reply = Reply::default();
    for retried in join_all(retries).await {
        let Some(retried) = retried else {
            let message =
                format!("{}; some may have been sent back: repeat the request", no_reply(caller, owner).message);
            return Err(ApiError::new(ApiErrorKind::Unknown, message));
        };
        reply.retried += retried.moved;
        keep(&mut reply, retried.remaining, if retried.is_full { "the queue is full" } else { UNREADABLE });
    }
    if let Some(first) = first.filter(|_| reply.retried > 0 && reply.kept > 0) {
        // The remaining ones get another try.
        return Ok(Reply { retried: reply.retried, next: first.to_string(), ..Reply::default() });
    }
    Ok(reply)
}

/// Sends back the dead letters in one page of the selected messages, from the place `after` on.
pub(super) async fn messages(
    caller: &Writer,
    owner: &Owner,
    parts: &[Backlog],
    selection: Selection,
    after: Option<Place>,
) -> ApiResult<Reply> {
    let mut reply = Reply::default();
    for ((part, queue), ranges) in selection {
        let from = match after {
            Some(after) if part < after.part => continue,
            Some(after) if part == after.part => after.position,
            _ => 0,
        };
        let rest = ranges.iter().map(|range| range.start.max(from)..range.end).filter(|range| !range.is_empty());
        let Some(positions) = rest.reduce(|all, it| all.start.min(it.start)..all.end.max(it.end)) else { continue };
        let backlog = parts[part].clone();
        let (messages, bytes) = (MAX_MESSAGES, PAGE_BYTES);
        let query =
            ReadBacklog { backlog: backlog.clone(), queue, positions, messages, bytes, payload_bytes: usize::MAX };
        let mut page = ask(caller, &backlog, query).await.ok_or_else(|| no_reply(caller, owner))?;
        let Some(last) = page.last() else { continue };
        reply.next = Place { part, queue, position: last.position + 1 }.to_string();
        page.retain(|entry| ranges.iter().any(|range| range.contains(&entry.position)));
        let arrived = send_back(caller, &backlog, page, &mut reply).await;
        if !arrived.is_empty() {
            reply.retried = arrived.len() as u64;
            let positions = Vec::from_iter(arrived.into_iter().map(|position| position..position + 1)).into();
            remove_from_part(caller, owner, Removal { backlog, queue, positions, sizes: Vec::new() }).await?;
        }
        break;
    }
    Ok(reply)
}

/// Returns the positions of the letters that have arrived. Counts the others in `reply`.
async fn send_back(caller: &Writer, backlog: &Backlog, page: Vec<SeenEntry>, reply: &mut Reply) -> Vec<u64> {
    let mut by_session = BTreeMap::<ClaimKey, (Vec<u64>, Vec<SeenMessage>)>::new();
    for SeenEntry { position, message, .. } in page {
        let letter = message.ok_or_else(|| UNREADABLE.to_owned());
        match letter.and_then(|letter| Ok((sender_of(&caller.state, backlog.key(), &letter)?, letter))) {
            Ok((session, letter)) => by_session.entry(session).or_default().extend([(position, letter)]),
            Err(why) => keep(reply, 1, &why),
        }
    }
    let mut arrived = Vec::new();
    for (session, (positions, letters)) in by_session {
        let Some(outcomes) = ask(caller, &Backlog::Session(session.clone()), SendBack { session, letters }).await
        else {
            let why = caller
                .check_unpaused()
                .map_or_else(|it| it.message, |()| "a shard has no leader that responds".to_owned());
            keep(reply, positions.len() as u64, &format!("{why}, so it may have arrived"));
            continue;
        };
        for (position, outcome) in positions.into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => arrived.push(position),
                Err(why) => keep(reply, 1, &why),
            }
        }
    }
    arrived
}

/// The session of the link or push subscription that has made a letter. `holder` has the letter in its backlog.
fn sender_of(state: &State, holder: &ClaimKey, letter: &SeenMessage) -> Result<ClaimKey, String> {
    let broker = holder.broker;
    if let Some(link) = state.links_of(broker).find(|link| link.dead_letter_session() == holder.client) {
        return Ok(ClaimKey { broker, client: link.client_id() });
    }
    let letter = letter.clone().into_packet();
    let name = subscription_of(&letter).ok_or("it is no dead letter of a push subscription or a bridge")?;
    let push = state.pushes_of(broker).find(|push| push.name.as_str() == name);
    Ok(ClaimKey { broker, client: push.ok_or("its push subscription does not exist")?.client_id() })
}
