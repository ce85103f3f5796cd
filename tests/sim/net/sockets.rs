//! The simulated network behind the node's traits. A machine has one port for streams and one for datagrams.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Buf;
use rookery_base::consensus::BoxFuture;
use rookery_check::history::Node;
use rookery_net::{BoxStream, Datagrams, Listener, Net};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Arrival, Network, Port, Segment, address};

#[derive(Clone)]
pub struct Sockets {
    pub network: Network,
    pub node: Node,
}

fn node_at(address: SocketAddr) -> io::Result<Node> {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_private() => Ok(ip.octets()[3].into()),
        _ => Err(ErrorKind::HostUnreachable.into()),
    }
}

/// Binds the machine's port, and returns the socket's ID.
fn bind<T>(ports: &mut BTreeMap<Node, Port<T>>, node: Node, next_id: &mut u64) -> io::Result<u64> {
    if ports.contains_key(&node) {
        return Err(ErrorKind::AddrInUse.into());
    }
    *next_id += 1;
    ports.insert(node, Port { id: *next_id, waiting: Default::default(), waker: None });
    Ok(*next_id)
}

fn unbind<T>(ports: &mut BTreeMap<Node, Port<T>>, node: Node, id: u64) -> Option<Port<T>> {
    ports.get(&node).filter(|port| port.id == id)?;
    ports.remove(&node)
}

fn poll_port<T>(port: Option<&mut Port<T>>, cx: &Context<'_>) -> Poll<T> {
    let Some(port) = port else { return Poll::Pending };
    port.waker = Some(cx.waker().clone());
    port.waiting.pop_front().map_or(Poll::Pending, Poll::Ready)
}

impl Net for Sockets {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Listener>>> {
        Box::pin(async move {
            let state = &mut *self.network.lock();
            let id = bind(&mut state.listeners, self.node, &mut state.next_id)?;
            Ok(Arc::new(Listening(self.clone(), id)) as _)
        })
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let peer = node_at(to.parse().map_err(|_| ErrorKind::NotFound)?)?;
            let id = self.network.lock().open(self.node, peer);
            let stream = Stream(self.network.clone(), id);
            poll_fn(|cx| {
                let end = &mut self.network.lock().ends[id];
                end.waker = Some(cx.waker().clone());
                match (end.is_accepted, end.is_reset) {
                    (true, _) => Poll::Ready(Ok(())),
                    (_, true) => Poll::Ready(Err(ErrorKind::ConnectionRefused)),
                    _ => Poll::Pending,
                }
            })
            .await?;
            Ok(Box::pin(stream) as _)
        })
    }

    fn datagrams(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async move {
            let state = &mut *self.network.lock();
            let id = bind(&mut state.datagrams, self.node, &mut state.next_id)?;
            Ok(Arc::new(Udp(self.clone(), id)) as _)
        })
    }
}

struct Listening(Sockets, u64);

impl Listener for Listening {
    fn accept(&self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        let Sockets { network, node } = &self.0;
        Box::pin(async move {
            let id = poll_fn(|cx| poll_port(network.lock().listeners.get_mut(node), cx)).await;
            let from = address(network.lock().ends[id].peer);
            Ok((Box::pin(Stream(network.clone(), id)) as _, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.0.node))
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let mut state = self.0.network.lock();
        for id in unbind(&mut state.listeners, self.0.node, self.1).into_iter().flat_map(|port| port.waiting) {
            state.close(id);
        }
    }
}

struct Udp(Sockets, u64);

impl Datagrams for Udp {
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let (from, to, mut state) = (self.0.node, node_at(to)?, self.0.network.lock());
            let at = state.arrival(from, to);
            state.arrives(at, Arrival::Datagram(from, to, datagram.to_vec()));
            Ok(())
        })
    }

    fn receive<'a>(&'a self, into: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        let Sockets { network, node } = &self.0;
        Box::pin(async move {
            let (from, bytes) = poll_fn(|cx| poll_port(network.lock().datagrams.get_mut(node), cx)).await;
            let length = bytes.len().min(into.len());
            into[..length].copy_from_slice(&bytes[..length]);
            Ok((length, address(from)))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.0.node))
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        unbind(&mut self.0.network.lock().datagrams, self.0.node, self.1);
    }
}

/// One end of a connection. A write never waits: HTTP/2 bounds what is on its way.
struct Stream(Network, usize);

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let end = &mut self.0.lock().ends[self.1];
        if end.received.is_empty() && end.is_reset {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        if end.received.is_empty() && !end.has_received_end {
            end.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let length = end.received.len().min(into.remaining());
        into.put_slice(&end.received[..length]);
        end.received.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        if state.ends[self.1].is_reset || state.ends[self.1].has_sent_end {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        state.send(self.1, Segment::Data(bytes.to_vec()));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().shut_down(self.1);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.lock().close(self.1);
    }
}
