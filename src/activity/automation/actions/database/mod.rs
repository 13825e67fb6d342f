//! The `database` action: one row per event in SQLite, MySQL or PostgreSQL.
//!
//! The event ID is the primary key and existing rows are skipped, so repeating a batch or a part of it is harmless.

mod server;
mod sql;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Record;
use argosy_model::catalog::actions::{DatabaseAction, DatabaseDriver};
use futures_util::future::BoxFuture;
use rusqlite::{Connection, OpenFlags, TransactionBehavior};
use tokio::sync::Mutex;

use self::sql::Table;
use super::output::{OutputFolder, write_blocking};
use super::{Action, ActionContext, ActionError, BatchPolicy};

const BATCH: BatchPolicy = BatchPolicy {
    max_events: 1_000,
    max_wait: Duration::from_millis(100),
};
/// Time allowed for one attempt.
const TIMEOUT: Duration = Duration::from_secs(30);
const SQLITE_FILE: &str = "events.sqlite";

pub(super) async fn build(spec: &DatabaseAction, context: &ActionContext) -> Result<Box<dyn Action>, ActionError> {
    let table = Table {
        driver: spec.driver,
        name: spec.table.clone(),
    };
    if spec.driver != DatabaseDriver::Sqlite {
        return Ok(Box::new(server::Server::new(spec, table, context).await?));
    }
    Ok(Box::new(Sqlite {
        table,
        folder: OutputFolder::new(context),
        writer: Arc::default(),
    }))
}

struct Sqlite {
    table: Table,
    folder: OutputFolder,
    writer: Arc<Mutex<()>>,
}

impl Action for Sqlite {
    fn batch_policy(&self) -> BatchPolicy {
        BATCH
    }

    fn deliver<'a>(&'a mut self, events: &'a [Record]) -> BoxFuture<'a, Result<(), ActionError>> {
        let table = self.table.clone();
        let folder = self.folder.clone();
        let events = events.to_vec();
        // The file is opened for each batch, so that it can be moved away at any time between two batches.
        let write = move || {
            let folder = folder.lock()?;
            // Sets the permissions. Closing a file releases the locks that SQLite has on it, so do that first.
            drop(folder.open(SQLITE_FILE)?);
            let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NOFOLLOW;
            Connection::open_with_flags(folder.path.join(SQLITE_FILE), flags)
                .and_then(|connection| insert(connection, &table, &events))
                .map_err(io::Error::other)
        };
        Box::pin(async move {
            let result = write_blocking(&self.writer, TIMEOUT, write).await;
            result.map_err(|error| self.folder.error(error))
        })
    }
}

fn insert(mut connection: Connection, table: &Table, events: &[Record]) -> rusqlite::Result<()> {
    // Without EXTRA, a power failure can undo the last transaction. Only macOS needs `fullfsync`.
    connection.execute_batch("PRAGMA synchronous = EXTRA; PRAGMA fullfsync = ON")?;
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute_batch(&table.create())?;
    let mut statement = transaction.prepare(&table.insert(1))?;
    for event in events {
        statement.execute(rusqlite::params_from_iter(table.row(event)))?;
    }
    drop(statement);
    transaction.commit()
}
