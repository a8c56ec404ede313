//! PostgreSQL as a [`Database`].
//!
//! Statements without a result wait, and go out with the next query or the commit. So most transactions take one round
//! trip.

use std::{mem::DropGuard, thread, time::Duration};

use rusqlite::types::Value;
use tokio::runtime::{Builder, Handle, Runtime};

use super::{
    driver::{Address, Connection},
    statement::{READING, Statement, WRITING},
};
use crate::{
    database::{Bulk, Database, Row, Values},
    election::lease::Lease,
    error::StoreError,
};

/// How long a statement may take if it holds up no leader.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// How long the reader of an export, or the writer of an import, may pause.
const TRANSFER_PATIENCE: Duration = Duration::from_hours(1);

/// Most statements that wait.
const MAX_WAITING: usize = 500;

/// Who uses a database.
#[derive(Clone)]
pub(crate) enum User {
    /// The leader. Its writes fail once the lease has ended, whether it has noticed that or not.
    Leader(Lease),
    /// Somebody who writes what belongs to no leader, or only reads.
    Anyone,
    /// `wardkeep store export` or `import`.
    Transfer,
}

/// See the [module](self).
pub(crate) struct Postgres {
    /// Drives the connection while a caller waits.
    runtime: DropGuard<Runtime, fn(Runtime)>,
    connection: Connection,
    user: User,
    transaction: Option<Transaction>,
}

struct Transaction {
    waiting: Vec<Statement>,
    has_begun: bool,
    patience: Duration,
}

impl Postgres {
    /// Connects when it is first used.
    pub(crate) fn open(address: &Address, user: User) -> Result<Box<dyn Database>, StoreError> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(StoreError::of)?;
        // Unlike dropping it, this is allowed in async code.
        let runtime = DropGuard::new(runtime, Runtime::shutdown_background as fn(Runtime));
        let connection = Connection::new(address.clone());
        Ok(Box::new(Self { runtime, connection, user, transaction: None }))
    }

    fn start(&mut self, mode: &str, patience: Duration, fence: Option<Statement>) {
        let waiting = [Statement::begin(mode, patience)].into_iter().chain(fence).collect();
        self.transaction = Some(Transaction { waiting, has_begun: false, patience });
    }

    fn patience(&self) -> Duration {
        if matches!(self.user, User::Transfer) { TRANSFER_PATIENCE } else { PATIENCE }
    }

    /// Sends what waits, and then `last`.
    fn send(&mut self, last: Statement) -> Result<Vec<Row>, StoreError> {
        let Some(transaction) = &mut self.transaction else {
            return Err(StoreError("there is no transaction".into()));
        };
        let mut statements = std::mem::take(&mut transaction.waiting);
        statements.push(last);
        let is_first = !std::mem::replace(&mut transaction.has_begun, true);
        if let User::Leader(lease) = &self.user
            && let Some(why) = lease.why_ended()
        {
            self.connection.close();
            return Err(StoreError(format!("this supervisor no longer leads: {why}")));
        }
        // The server gives up first, and says why. But it does not limit how long a COMMIT waits for a standby.
        let (connection, patience) = (&mut self.connection, transaction.patience * 3 / 2);
        let sent = || match is_first {
            true => self.runtime.block_on(connection.begin(statements, patience)),
            false => self.runtime.block_on(connection.go_on(statements, patience)),
        };
        if Handle::try_current().is_err() {
            return sent();
        }
        // A thread cannot run two runtimes.
        thread::scope(|scope| scope.spawn(sent).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Lets a statement wait if there is a transaction.
    fn run_later(&mut self, statement: Statement) -> Result<(), StoreError> {
        match &mut self.transaction {
            Some(transaction) if transaction.waiting.len() < MAX_WAITING => {
                transaction.waiting.push(statement);
                Ok(())
            }
            _ => self.run_now(statement, false).map(drop),
        }
    }

    /// Outside of a transaction, the statement gets one of its own.
    fn run_now(&mut self, statement: Statement, only_reads: bool) -> Result<Vec<Row>, StoreError> {
        if self.transaction.is_some() {
            return self.send(statement);
        }

        if only_reads {
            self.begin_snapshot()?
        } else {
            self.begin()?
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.waiting.push(statement);
        }
        let rows = self.send(Statement::commit());
        self.transaction = None;
        rows
    }
}

impl Database for Postgres {
    fn begin(&mut self) -> Result<(), StoreError> {
        match &self.user {
            // The next leader waits for this transaction, so it must end well within a lease.
            User::Leader(lease) => {
                let fence = Statement::Script(format!("SELECT fence({})", lease.epoch()));
                self.start(WRITING, lease.length() / 2, Some(fence));
            }
            User::Anyone | User::Transfer => self.start(WRITING, self.patience(), None),
        }
        Ok(())
    }

    fn begin_snapshot(&mut self) -> Result<(), StoreError> {
        self.start(READING, self.patience(), None);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        let committed = self.send(Statement::commit());
        self.transaction = None;
        // A job may be stored as running, which nobody will send. The next term begins with what is stored.
        if let (Err(error), User::Leader(lease)) = (&committed, &self.user)
            && self.connection.is_in_doubt()
        {
            lease.give_up(format!("it does not know whether its last write was stored: {error}"));
        }
        committed.map(drop)
    }

    fn rollback(&mut self) {
        if let Some(transaction) = self.transaction.as_mut().filter(|transaction| transaction.has_begun) {
            transaction.waiting.clear();
            // If this fails, the connection is closed, which has the same effect.
            let _ = self.send(Statement::Script("ROLLBACK".to_owned()));
        }
        self.transaction = None;
    }

    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<(), StoreError> {
        self.run_later(Statement::new(sql, params))
    }

    fn query(&mut self, sql: &str, params: &[Value]) -> Result<Vec<Row>, StoreError> {
        self.run_now(Statement::new(sql, params), sql.starts_with("SELECT"))
    }

    fn execute_all(&mut self, bulk: &Bulk, rows: Vec<Values>) -> Result<(), StoreError> {
        Statement::bulk(bulk, rows).map_or(Ok(()), |statement| self.run_later(statement))
    }

    fn query_all(&mut self, bulk: &Bulk, rows: Vec<Values>) -> Result<Vec<Row>, StoreError> {
        let Some(statement) = Statement::bulk(bulk, rows) else { return Ok(Vec::new()) };
        self.run_now(statement, bulk.one.starts_with("SELECT"))
    }
}
