//! What is sent to PostgreSQL.

use std::time::Duration;

use rusqlite::types::{Type, Value};

use crate::database::{Bulk, Values};

/// SQL with its parameters.
#[derive(Debug)]
#[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "only the driver reads it"))]
pub(crate) enum Statement {
    /// Any number of statements without parameters. Their rows are dropped.
    Script(String),
    One(String, Vec<Value>),
    /// Each parameter is an array.
    Arrays(String, Vec<(Type, Vec<Value>)>),
}

impl Statement {
    pub(crate) fn new(sql: &str, params: &[Value]) -> Self {
        Self::One(sql.replace('?', "$"), params.to_vec())
    }

    /// One statement for all these rows. `None` if there are none.
    pub(crate) fn bulk(bulk: &Bulk, mut rows: Vec<Values>) -> Option<Self> {
        if rows.len() <= 1 {
            // The server needs less time to plan this one.
            return rows.pop().map(|row| Self::One(bulk.one.replace('?', "$"), row));
        }
        let mut arrays: Vec<_> = bulk.types.iter().map(|kind| (*kind, Vec::new())).collect();
        for row in rows {
            arrays.iter_mut().zip(row).for_each(|((_, array), value)| array.push(value));
        }
        Some(Self::Arrays(bulk.all.to_owned(), arrays))
    }

    /// Begins a transaction. The server ends it if a statement, or the pause between two, takes longer than `patience`.
    pub(crate) fn begin(mode: &str, patience: Duration) -> Self {
        let millis = patience.as_millis().max(1);
        // An index serves each query. Without statistics, the planner would scan a table that has just begun to grow.
        Self::Script(format!(
            "BEGIN {mode}; SET LOCAL search_path = wardkeep;
            SET LOCAL statement_timeout = {millis}; SET LOCAL idle_in_transaction_session_timeout = {millis};
            SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;
            SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off;
            SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"
        ))
    }

    pub(crate) fn commit() -> Self {
        Self::Script("COMMIT".to_owned())
    }
}

/// The mode of transactions that write. In a stricter one, they would not see that the lease has a new holder.
pub(crate) const WRITING: &str = "ISOLATION LEVEL READ COMMITTED";

pub(crate) const READING: &str = "ISOLATION LEVEL REPEATABLE READ READ ONLY";
