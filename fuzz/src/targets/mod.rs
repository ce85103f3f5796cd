//! The targets: everything that is fuzzed.

mod admission;
mod auth;
mod backup;
mod codec;
mod control;
mod files;
mod frames;
mod gossip;
mod handshakes;
mod hooks;
mod hubs;
mod ingest;
mod logins;
mod messages;
mod metadata;
mod peer;
mod queued;
mod raft;
mod replicas;
mod rest;
mod retained;
mod segments;
mod session;
mod shard;
mod streams;
mod tls;
mod topics;
mod world;

use std::borrow::Cow;

use rookery_metadata::State;
use rookery_shard::ShardState;

use self::Run::{Parser, Plain};

/// Code that reads bytes.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name, and that of its folder in `fuzz/corpus`.
    pub name: &'static str,
    /// Runs the code with an input. It may panic.
    pub run: Run,
    /// Inputs to start from, in addition to those of the folder.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// A function that returns an error if something is wrong.
#[derive(Clone, Copy, Debug)]
pub enum Run {
    /// It does not say what became of the input.
    Plain(fn(&[u8]) -> Result<(), String>),
    /// It also says whether the parser accepted the input. A test demands that enough mutated inputs get so far.
    Parser(fn(&[u8]) -> Accepted),
}

/// Whether the code accepted an input, so that the target could check its property; or what is wrong.
pub type Accepted = Result<bool, String>;

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "codec", run: Plain(codec::run), seeds: codec::seeds },
    Target { name: "session", run: Plain(session::run), seeds: session::seeds },
    Target { name: "peer", run: Plain(peer::run), seeds: peer::seeds },
    Target { name: "topics", run: Plain(topics::run), seeds: topics::seeds },
    Target { name: "acl", run: Plain(auth::acl), seeds: auth::acl_seeds },
    Target { name: "jwt", run: Plain(auth::jwt), seeds: auth::jwt_seeds },
    Target { name: "upgrade", run: Plain(handshakes::upgrade), seeds: handshakes::upgrade_seeds },
    Target { name: "frames", run: Plain(frames::run), seeds: frames::seeds },
    Target { name: "tls", run: Plain(tls::run), seeds: tls::seeds },
    Target { name: "proxy", run: Plain(handshakes::proxy), seeds: handshakes::proxy_seeds },
    Target { name: "shard", run: Plain(replicas::run::<ShardState>), seeds: replicas::seeds::<ShardState> },
    Target { name: "metadata", run: Plain(replicas::run::<State>), seeds: metadata::seeds },
    Target { name: "messages", run: Plain(messages::run), seeds: messages::seeds },
    Target { name: "streams", run: Plain(streams::run), seeds: streams::seeds },
    Target { name: "control", run: Plain(control::run), seeds: control::seeds },
    Target { name: "raft", run: Plain(raft::run), seeds: raft::seeds },
    Target { name: "segments", run: Plain(segments::run), seeds: segments::seeds },
    Target { name: "rows", run: Plain(files::rows), seeds: files::row_seeds },
    Target { name: "node", run: Plain(files::node), seeds: files::node_seeds },
    Target { name: "founding", run: Plain(files::founding), seeds: files::founding_seeds },
    Target { name: "gossip", run: Plain(gossip::run), seeds: gossip::seeds },
    Target { name: "join", run: Plain(gossip::token), seeds: gossip::token_seeds },
    Target { name: "request", run: Plain(admission::request), seeds: admission::request_seeds },
    Target { name: "sealed", run: Plain(admission::sealed), seeds: admission::sealed_seeds },
    Target { name: "retained", run: Plain(retained::run), seeds: retained::seeds },
    Target { name: "backup", run: Plain(backup::file), seeds: backup::file_seeds },
    Target { name: "jwt_parts", run: Parser(logins::token_parts), seeds: logins::token_parts_seeds },
    Target { name: "login_token", run: Parser(logins::token), seeds: logins::token_seeds },
    Target { name: "login_keys", run: Parser(logins::keys), seeds: logins::keys_seeds },
    Target { name: "login_answer", run: Parser(logins::answer), seeds: logins::answer_seeds },
    Target { name: "hook_answer", run: Parser(hooks::run), seeds: hooks::seeds },
    Target { name: "hub_frame", run: Parser(hubs::frame), seeds: hubs::frame_seeds },
    Target { name: "hub_protobuf", run: Parser(hubs::protobuf_frame), seeds: hubs::protobuf_seeds },
    Target { name: "hub_filter", run: Parser(hubs::filter), seeds: hubs::filter_seeds },
    Target { name: "hub_token", run: Parser(hubs::token), seeds: hubs::token_seeds },
    Target { name: "hub_request", run: Parser(hubs::request), seeds: hubs::request_seeds },
    Target { name: "hub_answer", run: Parser(hubs::answer), seeds: hubs::answer_seeds },
    Target { name: "ingest_view", run: Parser(ingest::view), seeds: ingest::view_seeds },
    Target { name: "ingest_record", run: Parser(ingest::record), seeds: ingest::record_seeds },
    Target { name: "ingest_segment", run: Parser(ingest::segment), seeds: ingest::segment_seeds },
    Target { name: "backup_item", run: Parser(backup::item), seeds: backup::item_seeds },
    Target { name: "rest_request", run: Parser(rest::request), seeds: rest::request_seeds },
    Target { name: "queued", run: Parser(queued::run), seeds: queued::seeds },
    Target { name: "rest_line", run: Parser(rest::line), seeds: rest::line_seeds },
];

/// An error with `why`, unless `holds`.
fn ensure(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}

/// The first byte and the rest; 0 if the input is empty.
fn head(input: &[u8]) -> (u8, &[u8]) {
    input.split_first().map_or((0, input), |(first, rest)| (*first, rest))
}

/// The pieces of an input. Each has its length in front (2 bytes, big-endian).
fn pieces(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk()?;
        let (piece, rest) = rest.split_at(usize::from(u16::from_be_bytes(*length)).min(rest.len()));
        input = rest;
        Some(piece)
    })
}

/// A piece with its length in front, see [`pieces`].
fn piece(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// The parts of an input, separated by bytes 0xff, which no UTF-8 text contains.
fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    input.split(|byte| *byte == 0xff)
}

/// The first [`parts`] of an input, as texts. A missing one is empty.
fn fields<const N: usize>(input: &[u8]) -> [Cow<'_, str>; N] {
    let mut parts = parts(input);
    std::array::from_fn(|_| String::from_utf8_lossy(parts.next().unwrap_or_default()))
}

/// Inputs with these [`fields`].
fn texts(inputs: &[&[&str]]) -> Vec<Vec<u8>> {
    inputs.iter().map(|fields| fields.iter().map(|field| field.as_bytes()).collect::<Vec<_>>().join(&0xff)).collect()
}
