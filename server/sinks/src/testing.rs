//! Messages and scripted servers for the unit tests.

use std::io::Cursor;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rookery_base::clock::{SystemClock, UnixMillis};
use rookery_base::rng::SystemRng;
use tokio::io::{self, AsyncReadExt as _};

use crate::{Connector, Message, Network, Socket};

pub fn message(id: u128, topic: &str, payload: &str) -> Message {
    Message {
        id,
        time: UnixMillis(1_800_000_000_000),
        topic: topic.to_owned(),
        client: "device".to_owned(),
        payload: payload.to_owned().into(),
        headers: Vec::new(),
    }
}

pub enum Server {
    /// Sends these bytes, and then nothing.
    Silent(&'static [u8]),
    /// Sends these bytes, and then zeros without end.
    Endless(&'static [u8]),
}

impl Server {
    pub fn connector(self) -> Connector {
        Connector { network: Arc::new(self), tls: None, rng: Arc::new(SystemRng), clock: Arc::new(SystemClock) }
    }
}

impl Network for Server {
    fn connect<'a>(&'a self, _: &'a str, _: u16, _: bool) -> BoxFuture<'a, Result<Box<dyn Socket>, String>> {
        let socket: Box<dyn Socket> = match self {
            Self::Silent(start) => {
                Box::new(io::join(Cursor::new(*start).chain(io::SimplexStream::new_unsplit(1)), io::sink()))
            }
            Self::Endless(start) => Box::new(io::join(Cursor::new(*start).chain(io::repeat(0)), io::sink())),
        };
        Box::pin(async { Ok(socket) })
    }
}
