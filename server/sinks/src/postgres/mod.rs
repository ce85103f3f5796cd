//! Inserts messages into a PostgreSQL table, exactly once.
//!
//! Each row has its message's ID, under a unique index. So an insert whose outcome is unknown can be repeated, even by
//! another node while the first insert still runs.

mod failure;
mod limited;
mod rows;
mod session;
mod table;
mod url;

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use rookery_base::blocking::spawn_blocking;
use tokio_postgres::error::SqlState;

use self::failure::{Failure, describe, is_rejection};
use self::rows::Rows;
use self::session::Session;
pub use self::table::Table;
pub use self::url::Url;
use crate::{CHECK_TIMEOUT, Connector, Message, Outage, Rejected, Sink, within};

pub struct Postgres {
    connector: Connector,
    url: Url,
    table: Arc<Table>,
    /// Never inside a transaction.
    session: Option<Session>,
    /// Maximum number of messages in a statement. A statement timeout halves it, so that a slow table makes progress.
    limit: usize,
}

impl Postgres {
    pub fn new(connector: Connector, url: Url, table: Table) -> Self {
        Self { connector, url, table: Arc::new(table), session: None, limit: usize::MAX }
    }

    /// Inserts no rows, which tests the columns, their types, the index and the privileges.
    async fn check_table(&mut self) -> Result<(), Outage> {
        let rows = Rows::encode(&self.table, &[]);
        let mut outcome = self.insert(&rows, &(0..0)).await;
        if matches!(&outcome, Err(Failure::Statement(error)) if *error.code() == SqlState::UNDEFINED_TABLE) {
            let mut session = Session::open(&self.connector, &self.url).await?;
            if let Err(failure) = session.create(&self.table).await {
                let why = Outage::from(failure);
                return Err(Outage::new(format!("table {} is missing, and cannot be created: {why}", self.table.name)));
            }
            outcome = self.insert_on(session, &rows, &(0..0)).await;
        }
        outcome?.map_or(Ok(()), |error| Err(Outage(error)))
    }

    /// Halves each rejected statement until the messages at fault are alone. The others are inserted in order.
    async fn insert_all(&mut self, rows: &mut Rows) -> Result<(), Outage> {
        let all = 0..rows.messages();
        let mut ranges = vec![all];
        while let Some(range) = ranges.pop() {
            if rows.count(&range) == 0 {
                continue;
            }
            match self.insert(rows, &range).await {
                Ok(None) => self.limit = self.limit.saturating_add(1),
                Ok(Some(error)) if range.len() == 1 => rows.rejected.push(Rejected { index: range.start, error }),
                Ok(Some(_)) => {
                    let middle = range.start.midpoint(range.end);
                    ranges.extend([middle..range.end, range.start..middle]);
                }
                Err(failure) => {
                    if matches!(&failure, Failure::Statement(error) if *error.code() == SqlState::QUERY_CANCELED) {
                        self.limit = range.len().div_ceil(2);
                    }
                    return Err(failure.into());
                }
            }
        }
        Ok(())
    }

    /// Inserts the rows of these messages in one transaction. Returns the server's error if it rejects a row.
    async fn insert(&mut self, rows: &Rows, messages: &Range<usize>) -> Result<Option<String>, Failure> {
        if let Some(session) = self.session.take() {
            match self.insert_on(session, rows, messages).await {
                // Servers and poolers close idle connections.
                Err(Failure::Closed(_)) => {}
                outcome => return outcome,
            }
        }
        let session = Session::open(&self.connector, &self.url).await.map_err(Failure::Other)?;
        self.insert_on(session, rows, messages).await
    }

    async fn insert_on(
        &mut self,
        mut session: Session,
        rows: &Rows,
        messages: &Range<usize>,
    ) -> Result<Option<String>, Failure> {
        let statement = session.begin(&self.table).await?;
        let rejection = match session.insert(&statement, &self.table, &rows.arrays(messages)).await {
            Ok(()) => None,
            Err(Failure::Statement(error)) if is_rejection(&error, &self.table) => Some(describe(&error)),
            Err(failure) => return Err(failure),
        };
        self.session = Some(session);
        Ok(rejection)
    }
}

impl Sink for Postgres {
    fn check(&mut self) -> BoxFuture<'_, Result<(), Outage>> {
        Box::pin(async move { within(CHECK_TIMEOUT, self.url.address.clone(), self.check_table()).await? })
    }

    fn write<'a>(&'a mut self, messages: &'a [Message]) -> BoxFuture<'a, Result<Vec<Rejected>, Outage>> {
        Box::pin(async move {
            let mut rejected = Vec::new();
            let mut done = 0;
            while done < messages.len() {
                let count = self.limit.min(messages.len() - done);
                let mut rows = encode(&self.table, &messages[done..done + count]).await?;
                self.insert_all(&mut rows).await?;
                for Rejected { index, error } in rows.rejected.drain(..) {
                    rejected.push(Rejected { index: done + index, error });
                }
                done += rows.messages();
            }
            rejected.sort_by_key(|rejected| rejected.index);
            Ok(rejected)
        })
    }
}

/// A view can compute for a long time, so it runs on another thread.
async fn encode(table: &Arc<Table>, messages: &[Message]) -> Result<Rows, Outage> {
    if table.view.is_none() {
        return Ok(Rows::encode(table, messages));
    }
    let table = table.clone();
    let messages = messages.to_vec();
    spawn_blocking(move || Rows::encode(&table, &messages)).await.map_err(Outage::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Server, message};

    #[tokio::test(start_paused = true)]
    async fn a_silent_or_misbehaving_server_is_an_outage() {
        for (server, expected) in [
            (Server::Silent(b""), "did not respond within 8 s"),
            (Server::Silent(b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I"), "did not respond within 40 s"),
            (Server::Endless(b"E\x7f"), "more than 4 MiB"),
            (Server::Endless(b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05IN\x7f"), "more than 4 MiB"),
        ] {
            let url = Url::parse("postgres://u@h").unwrap();
            let mut sink = Postgres::new(server.connector(), url, Table::new("t", None).unwrap());
            let Outage(error) = sink.write(&[message(1, "t", "")]).await.unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
