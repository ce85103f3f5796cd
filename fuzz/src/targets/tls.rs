//! The TLS stream of workers, beside that of tokio-rustls.
//!
//! An input is a script for a real client, because mutated ciphertext would never pass the handshake. Both servers echo
//! what they read. The keys differ from run to run, but the sizes of the client's records do not.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use futures_util::FutureExt as _;
use rookery_broker::tls::{TlsStream, UnsentRecords};
use rookery_net::pki::crypto_provider;
use rustls::client::Resumption;
use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, duplex};
use tokio_rustls::TlsAcceptor;

use super::{ensure, head, parts};

const NAME: &str = "localhost";
/// Capacities of the pipe, and sizes of the server's reads, in bytes.
const SIZES: [usize; 4] = [23, 500, 5000, 100_000];
/// Maximum number of steps in a script.
const MAX_STEPS: usize = 16;
/// One step sends at most as much as this many reads can take, so that small reads stay quick.
const READS_PER_STEP: usize = 8;
/// A server that has not finished after this many polls is stuck.
const MAX_POLLS: usize = 20_000;

// The kinds of steps. A step is its kind and its argument.
const SEND: u8 = 0;
const UPDATE_KEYS: u8 = 1;
const CLOSE: u8 = 2;
const INSERT: u8 = 3;
const FLIP_BIT: u8 = 4;
const TRUNCATE: u8 = 5;
const REPLAY: u8 = 6;

struct Configs {
    server: Arc<ServerConfig>,
    /// For TLS 1.3 and 1.2.
    clients: [ClientConfig; 2],
}

static CONFIGS: LazyLock<Result<Configs, String>> = LazyLock::new(|| configs().map_err(|error| error.to_string()));

fn configs() -> Result<Configs, Box<dyn std::error::Error>> {
    let provider = Arc::new(crypto_provider());
    let identity = rcgen::generate_simple_self_signed([NAME.to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
    let server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], key.into())?;
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone())?;
    let client = |version| {
        let builder = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[version])?;
        let mut config = builder.with_root_certificates(roots.clone()).with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok::<_, rustls::Error>(config)
    };
    Ok(Configs { server: Arc::new(server), clients: [client(&TLS13)?, client(&TLS12)?] })
}

struct Script<'a> {
    client: Arc<ClientConfig>,
    pipe_bytes: usize,
    read_bytes: usize,
    steps: &'a [u8],
}

/// What a server has seen.
struct Outcome {
    /// `None` if the error came in the same read as the end of the handshake.
    read: Option<Vec<u8>>,
    end: Result<(), ErrorKind>,
}

/// A byte that chooses the version and the sizes, then the steps as [`parts`]. Both servers must read the same bytes, and
/// end in the same way.
pub fn run(input: &[u8]) -> Result<(), String> {
    let configs = CONFIGS.as_ref()?;
    let (how, steps) = head(input);
    let how = usize::from(how);
    let mut client = configs.clients[how & 1].clone();
    client.max_fragment_size = (how & 2 != 0).then_some(200);
    let script = Script {
        client: Arc::new(client),
        pipe_bytes: SIZES[(how >> 2) & 3],
        read_bytes: SIZES[(how >> 4) & 3],
        steps,
    };

    let ours = play(&script, async |pipe| {
        let mut stream =
            TlsStream::accept(pipe, configs.server.clone(), Vec::new(), UnsentRecords::new(usize::MAX)).await?;
        Ok(echo(&mut stream, script.read_bytes).await)
    })?;
    let theirs = play(&script, async |pipe| {
        let mut stream = TlsAcceptor::from(configs.server.clone()).accept(pipe).await?;
        let mut outcome = echo(&mut stream, script.read_bytes).await;
        // tokio-rustls reports an error ahead of the good records of the same read.
        let _ = stream.get_mut().1.reader().read_to_end(outcome.read.get_or_insert_default());
        Ok(outcome)
    })
    .map_err(|why| format!("tokio-rustls: {why}"))?;

    ensure(ours.end == theirs.end, || format!("ends with {:?}, tokio-rustls with {:?}", ours.end, theirs.end))?;
    let (Some(ours), Some(theirs)) = (ours.read, theirs.read) else { return Ok(()) };
    ensure(ours == theirs, || format!("reads {} bytes, tokio-rustls {}", ours.len(), theirs.len()))
}

async fn echo(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), read_bytes: usize) -> Outcome {
    let mut buffer = vec![0; read_bytes];
    let mut read = Vec::new();
    let end = loop {
        match stream.read(&mut buffer).await {
            Ok(0) => break stream.shutdown().await,
            Ok(count) => {
                read.extend_from_slice(&buffer[..count]);
                // Writes fail once a bad record has arrived. A later read reports that record.
                let _ = stream.write_all(&buffer[..count]).await;
            }
            Err(error) => break Err(error),
        }
    };
    Outcome { read: Some(read), end: end.map_err(|error| error.kind()) }
}

/// Runs the script against one server, and checks the bytes in both directions.
fn play(script: &Script<'_>, server: impl AsyncFnOnce(DuplexStream) -> io::Result<Outcome>) -> Result<Outcome, String> {
    let (near, far) = duplex(script.pipe_bytes);
    let mut client = Client::new(script, near).map_err(|error| error.to_string())?;
    let mut server = pin!(server(far));
    for _ in 0..MAX_POLLS {
        client.send(script).map_err(|error| format!("the client cannot send: {error}"))?;
        let finished = server.as_mut().now_or_never();
        client.receive().map_err(|error| format!("the client cannot read: {error}"))?;
        if let Some(finished) = finished {
            let outcome = finished.unwrap_or_else(|error| Outcome { read: None, end: Err(error.kind()) });
            let read = outcome.read.as_deref().unwrap_or_default();
            ensure(client.has_played, || format!("the handshake ends with {:?}", outcome.end))?;
            ensure(client.sent.starts_with(read), || "the server reads bytes that were not sent".to_owned())?;
            let is_echoed =
                if outcome.end.is_ok() { read == client.received } else { read.starts_with(&client.received) };
            ensure(is_echoed, || format!("a wrong echo: {} of {} bytes", client.received.len(), read.len()))?;
            return Ok(outcome);
        }
    }
    Err("the server is stuck".to_owned())
}

struct Client {
    tls: ClientConnection,
    pipe: DuplexStream,
    /// Records that the pipe has not taken yet.
    unsent: Vec<u8>,
    has_played: bool,
    sent: Vec<u8>,
    received: Vec<u8>,
}

impl Client {
    fn new(script: &Script<'_>, pipe: DuplexStream) -> Result<Self, Box<dyn std::error::Error>> {
        let mut tls = ClientConnection::new(script.client.clone(), ServerName::try_from(NAME)?)?;
        tls.set_buffer_limit(None);
        Ok(Self { tls, pipe, unsent: Vec::new(), has_played: false, sent: Vec::new(), received: Vec::new() })
    }

    /// Fills the pipe. The script follows the handshake at once, and then the client shuts its side down.
    fn send(&mut self, script: &Script<'_>) -> io::Result<()> {
        if !self.has_played {
            take_records(&mut self.tls, &mut self.unsent)?;
            if !self.tls.is_handshaking() {
                self.has_played = true;
                let records = self.records_of(script)?;
                self.unsent.extend(records);
            }
        }
        if !self.unsent.is_empty() {
            let written = self.pipe.write(&self.unsent).now_or_never().unwrap_or(Ok(0))?;
            self.unsent.drain(..written);
        } else if self.has_played {
            self.pipe.shutdown().now_or_never().transpose()?;
        }
        Ok(())
    }

    fn records_of(&mut self, script: &Script<'_>) -> io::Result<Vec<u8>> {
        let max_bytes = READS_PER_STEP * script.pipe_bytes.min(script.read_bytes);
        let mut records = Vec::new();
        for step in parts(script.steps).take(MAX_STEPS) {
            let (kind, argument) = head(step);
            let number = argument.iter().take(2).fold(0, |number, byte| number << 8 | usize::from(*byte));
            match kind % 8 {
                // Fails with TLS 1.2, which has no key updates.
                UPDATE_KEYS => _ = self.tls.refresh_traffic_keys(),
                CLOSE => self.tls.send_close_notify(),
                INSERT => records.extend(argument.iter().take(max_bytes)),
                FLIP_BIT => {
                    if let Some(byte) = records.get_mut(number / 8) {
                        *byte ^= 1 << (number % 8);
                    }
                }
                TRUNCATE => records.truncate(number),
                REPLAY => records.extend_from_within(..records.len().min(max_bytes)),
                _ => {
                    let start = self.sent.len();
                    self.sent.extend((start..start + number.min(max_bytes)).map(|at| (at % 251) as u8));
                    self.tls.writer().write_all(&self.sent[start..])?;
                }
            }
            take_records(&mut self.tls, &mut records)?;
            // What follows a cut record could complete it by chance, which depends on the keys.
            if kind % 8 == TRUNCATE {
                break;
            }
        }
        Ok(records)
    }

    /// Empties the pipe.
    fn receive(&mut self) -> io::Result<()> {
        let mut buffer = [0; 4096];
        while let Some(count @ 1..) = self.pipe.read(&mut buffer).now_or_never().transpose()? {
            let mut bytes = &buffer[..count];
            while !bytes.is_empty() && self.tls.read_tls(&mut bytes)? > 0 {
                match self.tls.process_new_packets() {
                    // Ends with `WouldBlock`, after it has appended all plaintext.
                    Ok(_) => _ = self.tls.reader().read_to_end(&mut self.received),
                    Err(rustls::Error::AlertReceived(_)) => return Ok(()),
                    Err(error) => return Err(io::Error::other(error)),
                }
            }
        }
        Ok(())
    }
}

fn take_records(tls: &mut ClientConnection, into: &mut Vec<u8>) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(into)?;
    }
    Ok(())
}

/// Each kind of step, with both versions and with small and large pipes.
pub fn seeds() -> Vec<Vec<u8>> {
    let scripts: [&[&[u8]]; 6] = [
        &[&[SEND, 5], &[UPDATE_KEYS], &[SEND, 0x41, 0], &[CLOSE]],
        &[&[SEND, 5], &[INSERT, 23, 3, 3, 0, 1, 0], &[SEND, 5]],
        &[&[SEND, 5], &[SEND, 90], &[FLIP_BIT, 2, 0], &[CLOSE]],
        &[&[SEND, 5], &[SEND, 90], &[TRUNCATE, 60]],
        &[&[SEND, 5], &[REPLAY], &[CLOSE]],
        &[&[SEND, 5], &[CLOSE], &[INSERT, 1, 2, 3, 4, 5, 6], &[SEND, 5]],
    ];
    let hows = [0b11_0000, 0b01_0111, 0b00_1110, 0b10_1001, 0b11_1100];
    hows.iter().flat_map(|how| scripts.map(|steps| [vec![*how], steps.join(&0xff)].concat())).collect()
}
