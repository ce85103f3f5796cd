//! Opens listening sockets and accepts connections.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};

use rustix::net::{SocketFlags, acceptfrom_with};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::unix::AsyncFd;

/// Connections that the kernel keeps until they are accepted: as many as its own limit `net.core.somaxconn` allows.
/// Beyond that, clients repeat their SYN a second or more later, and lose their place.
const BACKLOG: i32 = 65_535;

/// Listens at `address`. The current runtime watches only the listening socket: tokio's own listener would also
/// register each accepted socket, and most leave this runtime at once.
#[expect(deprecated, reason = "the replacement is unsafe; a TcpListener keeps its descriptor as long as it lives")]
pub(super) fn listen(address: SocketAddr) -> io::Result<AsyncFd<TcpListener>> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Otherwise a restart would have to wait for the TIME_WAIT of old connections.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // `[::]` must mean all addresses, whatever the machine's default is.
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    // Accepted sockets inherit this, which saves a system call for each. Workers collect their writes themselves.
    socket.set_tcp_nodelay(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    AsyncFd::new(socket.into())
}

/// Accepts the next connection, non-blocking and without Nagle's delay, in one system call.
pub(super) fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (socket, from) = acceptfrom_with(listener, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC)?;
    // A connection that has already ended may have no address.
    let from = from.ok_or(io::ErrorKind::ConnectionAborted)?;
    Ok((socket.into(), SocketAddr::try_from(from)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_accepted_blocks_nobody_and_waits_for_nothing() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let client = TcpStream::connect(listener.get_ref().local_addr().unwrap()).unwrap();
        let _ready = listener.readable().await.unwrap();
        let (socket, from) = accept(listener.get_ref()).unwrap();
        assert_eq!(from, client.local_addr().unwrap());
        assert!(socket.nodelay().unwrap());
        let nothing = io::Read::read(&mut &socket, &mut [0]).unwrap_err();
        assert_eq!(nothing.kind(), io::ErrorKind::WouldBlock);
    }
}
