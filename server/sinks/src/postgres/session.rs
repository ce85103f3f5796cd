//! One connection to PostgreSQL. It keeps no state on the server between transactions, so it works behind a pooler.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Context;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use rookery_base::blocking::run_blocking;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_postgres::config::SslMode;
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Connection, Error, NoTls, SimpleQueryMessage};

use super::failure::Failure;
use super::limited::Limited;
use super::rows::Array;
use super::table::Existing;
use super::{Table, Url};
use crate::{Address, CONNECT_TIMEOUT, Connector, Outage, Socket, within};

/// Longer than the server's timeouts in [`BEGIN`], whose errors say more.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
/// A table has at most 1,600 columns.
const MAX_DESCRIPTION_MESSAGES: usize = 1700;
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// The timeouts release the locks of a node that has vanished. An asynchronous commit could be lost in a crash.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;
    SET LOCAL lock_timeout = '5s';
    SET LOCAL statement_timeout = '30s';
    SET LOCAL idle_in_transaction_session_timeout = '40s';
    SET LOCAL client_min_messages = error;
    SET LOCAL TimeZone = 'UTC';
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off';";

pub(super) struct Session {
    client: Client,
    driver: Driver,
}

impl Session {
    pub(super) async fn open(connector: &Connector, url: &Url) -> Result<Self, Outage> {
        within(CONNECT_TIMEOUT, &url.address, Self::connect(connector, url)).await?
    }

    async fn connect(connector: &Connector, url: &Url) -> Result<Self, Outage> {
        let mut socket = connector.connect(&url.address).await?;
        if connector.tls.is_some() {
            request_tls(&mut socket, &url.address).await?;
        }
        let socket = Limited::new(connector.secure(socket, &url.address).await?);
        let mut config = Config::new();
        config.user(&url.user).dbname(&url.database).application_name("rookery").ssl_mode(SslMode::Disable);
        if let Some(password) = &url.password {
            config.password(password);
        }
        // This future hashes the password for SCRAM, up to 100,000 times if the server asks for it.
        let mut login = pin!(config.connect_raw(socket, NoTls));
        let polled_blocking = poll_fn(|cx| {
            let waker = cx.waker();
            run_blocking(|| login.as_mut().poll(&mut Context::from_waker(waker)))
        });
        let (client, connection) = polled_blocking.await.map_err(Failure::from)?;
        Ok(Self { client, driver: Driver(connection) })
    }

    pub(super) async fn create(&mut self, table: &Table) -> Result<(), Failure> {
        let statements = format!("{BEGIN} {} COMMIT", table.create_statement());
        self.driver.run(self.client.batch_execute(&statements)).await
    }

    /// Begins a transaction, and returns the `INSERT` that fits the table as it is now.
    pub(super) async fn begin(&mut self, table: &Table) -> Result<String, Failure> {
        let statements = format!("{BEGIN} {}", table.describe_statement());
        let client = &self.client;
        // With the extended protocol, the library would look up each type that the server names, recursively.
        let describe = async {
            let mut messages = pin!(client.simple_query_raw(&statements).await?.take(MAX_DESCRIPTION_MESSAGES));
            let mut columns: Vec<Existing> = Vec::new();
            while let Some(message) = messages.try_next().await? {
                if let SimpleQueryMessage::Row(row) = message {
                    columns.extend(Existing::parse(|index| row.try_get(index).ok().flatten()));
                }
            }
            Ok::<_, Error>(columns)
        };
        let columns = self.driver.run(describe).await?;
        table.insert_statement(&columns).map_err(|why| Failure::Other(Outage::new(why)))
    }

    /// Inserts and commits in one round trip. After a failed `INSERT`, the server treats `COMMIT` as a rollback.
    pub(super) async fn insert(&mut self, statement: &str, table: &Table, arrays: &[Array<'_>]) -> Result<(), Failure> {
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        for (array, column) in arrays.iter().zip(&table.columns) {
            parameters.push((array, column.array.clone()));
        }
        // `join` polls in order, and each request is queued when it is first polled.
        let both = join(self.client.execute_typed(statement, &parameters), self.client.batch_execute("COMMIT"));
        let outcome = async {
            let (inserted, committed) = both.await;
            inserted.and(committed)
        };
        self.driver.run(outcome).await
    }
}

/// Does the I/O of a [`Client`] while a request waits.
struct Driver(Connection<Limited, NoTlsStream>);

impl Driver {
    async fn run<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
        let mut request = pin!(request);
        let response = async {
            loop {
                tokio::select! {
                    biased;
                    response = &mut request => return response.map_err(Failure::from),
                    // Awaiting the connection itself would copy the server's notices to the node's log.
                    message = poll_fn(|cx| self.0.poll_message(cx)) => match message {
                        Some(Ok(_)) => {}
                        Some(Err(error)) => {
                            // The server may have said why before it closed the connection.
                            let reason = request.as_mut().now_or_never().and_then(Result::err);
                            return Err(Failure::Closed(Failure::from(reason.filter(|it| !it.is_closed()).unwrap_or(error)).into()));
                        }
                        None => return Err(Failure::Closed(Outage::new("PostgreSQL closed the connection"))),
                    },
                }
            }
        };
        within(RESPONSE_TIMEOUT, "PostgreSQL", response).await.map_err(Failure::Other)?
    }
}

async fn request_tls(socket: &mut Box<dyn Socket>, address: &Address) -> Result<(), Outage> {
    let failed = |error: std::io::Error| Outage::new(format!("the connection to {address} failed: {error}"));
    socket.write_all(&SSL_REQUEST).await.map_err(failed)?;
    match socket.read_u8().await.map_err(failed)? {
        b'S' => Ok(()),
        b'N' => Err(Outage::new(format!("{address} has no TLS; turn it on, or add ?sslmode=disable to the URL"))),
        _ => Err(Outage::new(format!("{address} sent no valid PostgreSQL response"))),
    }
}
