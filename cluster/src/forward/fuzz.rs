//! Fuzzing only: passes whatever a peer may send to either end of a stream, without gRPC.

use std::collections::BTreeMap;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_base::limits::FORWARD_WINDOW_BYTES;
use rookery_proto::forward as proto;
use rookery_proto::forward::{data_request, interest_request};
use rookery_shard::worker_api::{Need, Run};
use rookery_storage::retained::store::{Store, Write};
use rookery_storage::retained::{Ask, Comparison, Next};

use super::inbox::{Arrival, Inbox};
use super::outbox::{Outbox, cost};
use super::{retained, wire};
use crate::interest::{Content, Exchange, Input, Interest, Message, Output};

const PEER: Incarnation = Incarnation { node: NodeId(2), number: IncarnationNumber(1) };
const WORKERS: u16 = 2;

/// The receiving end of batches. Gives the retained messages in them.
///
/// # Errors
/// It acknowledges batches that have not arrived, or holds more than its window.
pub fn batches(requests: Vec<proto::DataRequest>) -> Result<Vec<Write>, String> {
    let mut requests = requests.into_iter().map_while(|request| request.kind);
    let (mut kept, mut open) = (Vec::new(), Vec::new());
    let Some(data_request::Kind::Hello(hello)) = requests.next() else { return Ok(kept) };
    let (origin, mut inbox) = (wire::origin(&hello), Inbox::new(hello.first));
    let mut told = inbox.reply();
    for request in requests {
        let data_request::Kind::Batch(proto::Batch { seq, runs }) = request else { return Ok(kept) };
        let runs = wire::runs(runs);
        match inbox.on_batch(seq, cost(&runs)) {
            Ok(Arrival::New) => open.push(seq),
            Ok(Arrival::Seen) => continue,
            Err(_) => return Ok(kept),
        }
        kept.extend(runs.iter().flat_map(|run| retained::writes(run, origin.node)));
        // Workers finish late, and in reverse order.
        if open.len() == 4 {
            let done = open.drain(..).rev().filter(|seq| inbox.on_done(*seq)).count();
            ensure(done == 1, || format!("{done} of 4 receipts acknowledge"))?;
        }
        let reply = inbox.reply();
        let sound = told.accepted <= reply.accepted && reply.accepted <= reply.received;
        ensure(sound && reply.window == FORWARD_WINDOW_BYTES, || format!("{told:?}, then {reply:?}"))?;
        told = reply;
    }
    let due = open.len();
    let done = open.into_iter().filter(|seq| inbox.on_done(*seq)).count();
    ensure(done == due, || format!("{done} of {due} receipts in order acknowledge"))?;
    let last = inbox.reply();
    ensure(last.accepted == last.received, || format!("{last:?}, and nothing is open"))?;
    Ok(kept)
}

/// The sending end of batches, with a peer's acknowledgements.
///
/// # Errors
/// It sends a batch twice on one connection, skips one, or holds more than its window.
pub fn acknowledgements(replies: &[proto::DataReply]) -> Result<(), String> {
    let mut outbox = Outbox::default();
    let run = || Run { broker: BrokerId(1), count: 1, body: vec![0; 1 << 10].into(), retained: Vec::new() };
    let mut connected = false;
    for reply in replies.iter().map(wire::parse_reply) {
        for _ in 0..3 {
            drop(outbox.push(vec![run()]));
        }
        let before = outbox.first();
        let result = if connected { outbox.on_reply(reply) } else { outbox.on_connected(reply) };
        connected = result.is_ok();
        if !connected {
            ensure(outbox.first() == before, || format!("{reply:?} was refused, and taken"))?;
            outbox.on_disconnected();
        }
        let mut last = 0;
        while let Some(batch) = outbox.next_to_send() {
            ensure(batch.seq > last && batch.seq >= before, || format!("{} after {last}, {before}", batch.seq))?;
            last = batch.seq;
        }
    }
    Ok(())
}

/// The interest exchange with messages of a peer.
///
/// # Errors
/// It acknowledges a message that was not sent, or has interest that was not sent.
pub fn interest(requests: Vec<proto::InterestRequest>) -> Result<(), String> {
    let (mut exchange, mut said) = (Exchange::new(WORKERS), 0);
    let mut assembler = wire::Assembler::default();
    step(&mut exchange, Input::Live([(PEER.node, PEER.number)].into()))?;
    step(&mut exchange, Input::Opened { peer: PEER, link: 1 })?;
    for request in requests {
        let Some(interest_request::Kind::Part(part)) = request.kind else { return Ok(()) };
        let Ok(message) = assembler.take(part) else { return Ok(()) };
        let Some(message) = message else { continue };
        said = said.max(message.seq);
        for output in step(&mut exchange, Input::Received { peer: PEER, link: 1, message })? {
            match output {
                Output::Close { .. } => return Ok(()),
                Output::Acknowledge { through, .. } => ensure(through <= said, || format!("{through} of {said}"))?,
                _ => {}
            }
        }
    }
    Ok(())
}

/// The interest exchange with acknowledgements of a peer.
///
/// # Errors
/// A barrier ends before the peer has acknowledged the filter.
pub fn interest_seen(replies: &[proto::InterestReply]) -> Result<(), String> {
    let mut exchange = Exchange::new(WORKERS);
    step(&mut exchange, Input::Live([(PEER.node, PEER.number)].into()))?;
    step(&mut exchange, Input::Connected { peer: PEER, link: 1, resumes: false })?;
    // The messages that were sent and acknowledged, and the one that contained each filter.
    let (mut sent, mut seen, mut told_in) = (1, 0, BTreeMap::new());
    for (token, reply) in (0_u64..).zip(replies) {
        let interest = Interest { broker: BrokerId(1), filter: format!("f/{token}").into() };
        for input in [
            Input::Subscribe { worker: WorkerId(0), interest, need: Need::Acceptance, token },
            Input::Acknowledged { peer: PEER, link: 1, through: reply.seen },
        ] {
            if matches!(input, Input::Acknowledged { .. }) && reply.seen <= sent {
                seen = seen.max(reply.seen);
            }
            for output in step(&mut exchange, input)? {
                match output {
                    Output::Send { message: Message { seq, content: Content::Changes(changes) }, .. } => {
                        sent = seq;
                        told_in.extend(changes.into_iter().map(|(interest, _)| (interest.filter, seq)));
                    }
                    Output::Barrier { token, .. } => {
                        let told = told_in.get(&*format!("f/{token}"));
                        ensure(told.is_some_and(|seq| *seq <= seen), || format!("{token} in {told:?}, seen {seen}"))?;
                    }
                    _ => {}
                }
            }
        }
    }
    Ok(())
}

/// One input, and the workers' answers to its outputs.
fn step(exchange: &mut Exchange, input: Input) -> Result<Vec<Output>, String> {
    let now = Moment::default();
    let (mut all, mut waiting) = (Vec::new(), vec![input]);
    while let Some(input) = waiting.pop() {
        let mut out = Vec::new();
        exchange.step(now, input, &mut out);
        for output in &out {
            if let Output::Interest { workers, token, .. } = output {
                waiting.extend(workers.iter().map(|worker| Input::Seen { worker: *worker, token: *token }));
            }
        }
        all.extend(out);
        ensure(all.len() < 10_000, || "outputs without end".to_owned())?;
    }
    Ok(all)
}

/// Copies a peer's retained messages into `store`. The peer answers alternately with digests and records. Gives the
/// number of answers that were used.
///
/// Each answer is used once, so this ends.
pub fn copied(store: &Store, digests: &[proto::RetainedDigestsReply], ranges: &[proto::RetainedRangesReply]) -> usize {
    let (mut digests, mut ranges) = (digests.iter(), ranges.iter());
    let (mut comparison, mut ask) = Comparison::begin();
    let mut taken = 0;
    loop {
        let next = match ask {
            Ask::Digests(_) => {
                let Some(reply) = digests.next() else { return taken };
                store.meet(&retained::peer_time(reply));
                let Some(next) = retained::on_digests(store, &mut comparison, reply) else { return taken };
                next
            }
            Ask::Ranges(broker, _) => {
                let next = ranges.next().and_then(|it| retained::on_ranges(store, &mut comparison, broker, it.clone()));
                let Some(next) = next else { return taken };
                next
            }
        };
        taken += 1;
        match next {
            Next::Ask(next) => ask = next,
            Next::Done(_) => return taken,
        }
    }
}

fn ensure(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}
