//! Turns a client's TLS records into plain bytes and back. It does no I/O, and keeps only what has to wait.

use std::io;
use std::sync::Arc;

use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{CommonState, Error, InvalidMessage, ServerConfig};

/// Most bytes of an unfinished record, or of the records of an unfinished handshake message.
const UNFINISHED_BYTES: usize = 64 << 10;

pub(super) struct Records {
    tls: UnbufferedServerConnection,
    unfinished: Box<[u8]>,
    /// Records that the socket has yet to take.
    pub(super) unsent: Vec<u8>,
    /// Set once the client has closed, or has made an error. No more records are read then.
    pub(super) end: Option<Result<(), Box<Error>>>,
}

impl Records {
    pub(super) fn new(config: Arc<ServerConfig>) -> Result<Self, Error> {
        Ok(Self {
            tls: UnbufferedServerConnection::new(config)?,
            unfinished: Box::default(),
            unsent: Vec::new(),
            end: None,
        })
    }

    pub(super) fn state(&self) -> &CommonState {
        &self.tls
    }

    /// The room that [`Records::receive`] needs before the new bytes.
    pub(super) fn unfinished(&self) -> usize {
        self.unfinished.len()
    }

    /// How many bytes the unfinished record lacks; 0 if that is not known.
    pub(super) fn missing(&self) -> usize {
        let [_, _, _, high, low, body @ ..] = &*self.unfinished else { return 0 };
        usize::from(u16::from_be_bytes([*high, *low])).saturating_sub(body.len())
    }

    /// Decrypts all whole records in `bytes`, and passes their content to `plain`.
    pub(super) fn receive(&mut self, mut bytes: &mut [u8], mut plain: impl FnMut(&[u8])) {
        bytes[..self.unfinished.len()].copy_from_slice(&self.unfinished);
        let error = loop {
            match self.step(&mut bytes, &mut plain) {
                Ok(true) => {}
                Ok(false) if bytes.len() <= UNFINISHED_BYTES => return self.unfinished = Box::from(&*bytes),
                Ok(false) => break InvalidMessage::HandshakePayloadTooLarge.into(),
                Err(error) => break error,
            }
        };
        // The alert that tells the client why.
        while self.tls.wants_write() && self.step(&mut bytes, &mut |_| {}) == Ok(true) {}
        self.end = Some(Err(Box::new(error)));
    }

    /// Returns whether there may be more to do.
    fn step(&mut self, bytes: &mut &mut [u8], plain: &mut impl FnMut(&[u8])) -> Result<bool, Error> {
        let UnbufferedStatus { mut discard, state } = self.tls.process_tls_records(bytes);
        let mut goes_on = true;
        match state? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record().transpose()? {
                    discard += record.discard;
                    plain(record.payload);
                }
            }
            ConnectionState::EncodeTlsData(mut data) => {
                let at = self.unsent.len();
                while let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut self.unsent[at..]) {
                    self.unsent.resize(at + size.required_size, 0);
                }
            }
            ConnectionState::TransmitTlsData(data) => data.done(),
            ConnectionState::PeerClosed => self.end = Some(Ok(())),
            _ => goes_on = false,
        }
        *bytes = &mut std::mem::take(bytes)[discard..];
        Ok(goes_on)
    }

    /// Writes the records of `plain`, or for `None` the one that closes the connection. Returns their size.
    pub(super) fn encrypt(&mut self, plain: Option<&[u8]>, into: &mut [u8]) -> io::Result<usize> {
        if matches!(self.end, Some(Err(_))) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        // `receive` has handled every whole record, so this takes no bytes.
        match (self.tls.process_tls_records(&mut self.unfinished).state, plain) {
            (Ok(ConnectionState::WriteTraffic(mut it)), Some(plain)) => {
                it.encrypt(plain, into).map_err(io::Error::other)
            }
            (Ok(ConnectionState::WriteTraffic(mut it)), None) => it.queue_close_notify(into).map_err(io::Error::other),
            (Ok(ConnectionState::Closed), None) => Ok(0),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}
