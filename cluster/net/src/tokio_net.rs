//! The real network.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use rookery_base::consensus::BoxFuture;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::runtime::Handle;

use super::{BoxStream, Datagrams, Listener, Net};

/// Connections that the kernel may hold for us between two turns of the accept loop.
const BACKLOG: u32 = 1024;
/// The most bytes that wait in the kernel to be sent. The rest waits in HTTP/2, where streams take turns. Otherwise a commit
/// would wait behind megabytes of queued messages on their way to a distant node.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 128 << 10;

/// The machine's sockets.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokioNet;

impl Net for TokioNet {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Listener>>> {
        Box::pin(async move {
            let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            // A restarted node takes its port back while connections of its former incarnation linger.
            socket.set_reuseaddr(true)?;
            socket.bind(at)?;
            Ok(Arc::new(socket.listen(BACKLOG)?) as Arc<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let stream = TcpStream::connect(to).await?;
            tune(&stream)?;
            Ok(Box::pin(stream) as BoxStream)
        })
    }

    fn datagrams(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async move { Ok(Arc::new(UdpSocket::bind(at).await?) as Arc<dyn Datagrams>) })
    }
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // A packet that is lost again and again is sent again after the same time, not after twice as long each: leases cannot wait
    // for that. Some containers have no such option, which is no reason to refuse the connection.
    let _ = rustix::net::sockopt::set_tcp_thin_linear_timeouts(stream, true);
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES);
    Ok(())
}

/// Registers a socket with the runtime of `threads`. tokio leaves it with the runtime that accepted it, so each packet
/// would have to wake a thread of that runtime first. A stream that is not a socket stays as it is.
pub(super) fn move_to(threads: &Handle, stream: &mut BoxStream) -> io::Result<()> {
    if let Some(socket) = (&**stream as &dyn Any).downcast_ref::<TcpStream>() {
        let (socket, _threads) = (socket.as_fd().try_clone_to_owned()?, threads.enter());
        *stream = Box::pin(TcpStream::from_std(socket.into())?);
    }
    Ok(())
}

impl Listener for TcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = TcpListener::accept(self).await?;
            tune(&stream)?;
            Ok((Box::pin(stream) as BoxStream, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }
}

impl Datagrams for UdpSocket {
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.send_to(datagram, to).await.map(|_| ()) })
    }

    fn receive<'a>(&'a self, into: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(self.recv_from(into))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        UdpSocket::local_addr(self)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn the_kernel_keeps_little_of_what_a_peer_does_not_take_yet() {
        let listener = TokioNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let caller = TokioNet.connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let (called, _) = listener.accept().await.unwrap();
        for stream in &mut [caller, called] {
            let mut taken = stream.write(&[0; 4096]).await.unwrap();
            while let Some(written) = tokio::task::unconstrained(stream.write(&[0; 4096])).now_or_never() {
                taken += written.unwrap();
            }
            // The rest is in the peer's receive buffer.
            assert!(taken < 8 * UNSENT_BYTES as usize, "{taken}");
        }
    }
}
