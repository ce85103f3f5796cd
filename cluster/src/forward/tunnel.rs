//! Carries this node's calls of `Data` to its gateway in another region, and makes such calls as the gateway of others.
//!
//! A gateway keeps no state of a stream. Numbers, credit and acknowledgements stay between the two ends of each call, so
//! a call that breaks goes on by any other way.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Weak};

use futures_util::stream::{self, AbortHandle, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use rookery_base::ids::NodeId;
use rookery_net::{PeerIdentity, Purpose};
use rookery_proto::forward::data_request::Kind;
use rookery_proto::forward::{Bundle, DataReply, DataRequest, Frame, Hello};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinSet;
use tonic::{Extensions, Request, Status, Streaming};

use super::bundles::{CallFrames, Packer, Unpacker};
use super::data_in;
use super::driver::{Inner, answer};

/// Most items in each channel here. The credit of a stream allows fewer batches, and bounds their bytes.
const MOST_WAITING: usize = 1 << 17;

/// The requests of a call of `Data`.
pub(super) type Requests = BoxStream<'static, DataRequest>;
/// Its replies.
pub(super) type Replies = BoxStream<'static, Result<DataReply, Status>>;

/// One end of a call in a tunnel. Dropping it ends the call in both directions.
struct Call<T> {
    arrived: Sender<T>,
    leaving: AbortHandle,
}

impl<T> Drop for Call<T> {
    fn drop(&mut self) {
        self.leaving.abort();
    }
}

impl<T> Call<T> {
    /// Sends `frames` into the tunnel, and then the end of the call.
    fn begin(call: u64, frames: CallFrames, tunnel: &Sender<CallFrames>, arrived: Sender<T>) -> Self {
        let (frames, leaving) = stream::abortable(frames);
        // A tunnel that has ended drops its calls.
        let _ = tunnel.try_send(frames.chain(stream::iter([Frame { call, ..Frame::default() }])).boxed());
        Self { arrived, leaving }
    }
}

/// The calls of a tunnel at its origin. `None` once it has ended.
type OpenCalls = Mutex<Option<BTreeMap<u64, Call<DataReply>>>>;

/// A tunnel of this node. It lasts as long as it has calls.
struct Tunnel {
    frames: Sender<CallFrames>,
    calls: Arc<OpenCalls>,
    _task: JoinSet<()>,
}

/// Ends a call when its replies are dropped.
struct Caller(Arc<Tunnel>, u64);

impl Drop for Caller {
    fn drop(&mut self) {
        drop(self.0.calls.lock().as_mut().and_then(|calls| calls.remove(&self.1)));
    }
}

/// The tunnels of this node, by their gateways.
#[derive(Default)]
pub(super) struct Tunnels(Mutex<BTreeMap<NodeId, Weak<Tunnel>>>);

impl Tunnels {
    fn to(&self, inner: &Arc<Inner>, gateway: NodeId) -> Arc<Tunnel> {
        let mut all = self.0.lock();
        all.retain(|_, tunnel| tunnel.upgrade().is_some_and(|it| it.calls.lock().is_some()));
        if let Some(open) = all.get(&gateway).and_then(Weak::upgrade) {
            return open;
        }
        let ((frames, leaving), calls) = (channel(MOST_WAITING), Arc::new(Mutex::new(Some(BTreeMap::new()))));
        let (mut task, inner, its_calls) = (JoinSet::new(), inner.clone(), calls.clone());
        task.spawn(async move {
            let result = hold(&inner, gateway, leaving, &its_calls).await;
            tracing::debug!(%gateway, ?result, "the tunnel to another region has closed");
            its_calls.lock().take();
        });
        let tunnel = Arc::new(Tunnel { frames, calls, _task: task });
        all.insert(gateway, Arc::downgrade(&tunnel));
        tunnel
    }
}

/// Makes a call by way of `gateway`. Its replies simply end if it fails.
pub(super) fn call(inner: &Arc<Inner>, gateway: NodeId, requests: Requests) -> Replies {
    let (tunnel, call, (arrived, replies)) = (inner.tunnels.to(inner, gateway), inner.number(), channel(MOST_WAITING));
    let frames = requests.map(move |request| Frame { call, request: Some(request), reply: None }).boxed();
    if let Some(calls) = &mut *tunnel.calls.lock() {
        calls.insert(call, Call::begin(call, frames, &tunnel.frames, arrived));
    }
    stream::unfold((replies, Caller(tunnel, call)), async |mut it| Some((Ok(it.0.recv().await?), it))).boxed()
}

async fn hold(inner: &Inner, gateway: NodeId, leaving: Receiver<CallFrames>, calls: &OpenCalls) -> Result<(), Status> {
    let (mut client, mut unpacker) = (inner.client(gateway, Purpose::Data)?, Unpacker::new()?);
    let mut bundles = answer(client.tunnel(Packer::for_requests()?.bundles(leaving))).await?.into_inner();
    while let Some(bundle) = bundles.message().await? {
        let frames = unpacker.unpack(&bundle)?;
        if let Some(calls) = &mut *calls.lock() {
            frames.into_iter().for_each(|frame| pass_on(calls, frame.call, frame.reply));
        }
    }
    Ok(())
}

/// Gives a call its next message, or ends it.
fn pass_on<T>(calls: &mut BTreeMap<u64, Call<T>>, call: u64, message: Option<T>) {
    if calls.get(&call).zip(message).is_none_or(|(call, message)| call.arrived.try_send(message).is_err()) {
        calls.remove(&call);
    }
}

/// Answers a call of `Tunnel`.
pub(super) fn serve(
    inner: Arc<Inner>,
    request: Request<Streaming<Bundle>>,
) -> Result<impl Stream<Item = Result<Bundle, Status>> + Send, Status> {
    let ((_, caller, bundles), (frames, leaving)) = (request.into_parts(), channel(MOST_WAITING));
    Ok(Packer::for_replies()?.bundles(leaving).map(Ok).take_until(take_calls(inner, caller, bundles, frames)))
}

async fn take_calls(
    inner: Arc<Inner>,
    caller: Extensions,
    mut bundles: Streaming<Bundle>,
    tunnel: Sender<CallFrames>,
) -> Result<(), Status> {
    let (mut calls, mut unpacker) = (BTreeMap::new(), Unpacker::new()?);
    while let Some(bundle) = bundles.message().await? {
        for Frame { call, request, .. } in unpacker.unpack(&bundle)? {
            let Some(DataRequest { kind: Some(Kind::Hello(hello)) }) = request else {
                pass_on(&mut calls, call, request);
                continue;
            };
            let (arrived, requests) = channel(MOST_WAITING);
            let replies = stream::once(call_for(inner.clone(), caller.clone(), hello, requests)).try_flatten();
            let frames =
                replies.take_while(|it| ready(it.is_ok())).map(move |it| Frame { call, request: None, reply: it.ok() });
            calls.insert(call, Call::begin(call, frames.boxed(), &tunnel, arrived));
        }
    }
    Ok(())
}

/// Makes a call in the place of `caller`.
async fn call_for(
    inner: Arc<Inner>,
    caller: Extensions,
    hello: Hello,
    mut later: Receiver<DataRequest>,
) -> Result<Replies, Status> {
    if caller.get() != Some(&PeerIdentity(NodeId(hello.node))) {
        return Err(Status::permission_denied("the caller's certificate belongs to another node"));
    }
    let (own, target) = (inner.own.node, NodeId(hello.target_node));
    let first = DataRequest { kind: Some(Kind::Hello(Hello { gateway: own.0, ..hello })) };
    let requests = stream::iter([first]).chain(stream::poll_fn(move |cx| later.poll_recv(cx)));
    match target == own {
        true => data_in::serve(inner, caller, requests.map(Ok).boxed()).await,
        false => inner.call_data(target, requests.boxed()).await,
    }
}
