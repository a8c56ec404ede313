//! The two storage engines, [`sqlite`] and [`postgres`], behind one trait.
//!
//! The history and the jobs have the same tables in both, and write the SQL that both understand. Parameters are `?1`,
//! `?2` and so on. Values have SQLite's five types.

pub(crate) mod postgres;
pub(crate) mod sqlite;

use rusqlite::types::{FromSql, Type, Value};

use crate::error::StoreError;

/// The parameters of a statement. It copies them: rusqlite cannot read a borrowed one back for the other engine.
macro_rules! params {
    ($($param:expr),* $(,)?) => {
        &[$(rusqlite::types::Value::from($param.to_owned())),*]
    };
}
pub(crate) use params;

/// A statement that is run for many rows.
pub(crate) struct Bulk {
    /// The statement for one row.
    pub(crate) one: &'static str,
    /// The same for all rows at once, in PostgreSQL. Each parameter is an array with a value for each row.
    pub(crate) all: &'static str,
    /// The types of the parameters.
    pub(crate) types: &'static [Type],
}

/// The parameters of a [`Bulk`] for one row.
pub(crate) type Values = Vec<Value>;

/// An open database. All methods may block.
pub(crate) trait Database: Send {
    /// Begins a transaction that writes. Without one, each statement is a transaction of its own.
    fn begin(&mut self) -> Result<(), StoreError>;

    /// Begins a transaction that only reads, and sees no later writes of others.
    fn begin_snapshot(&mut self) -> Result<(), StoreError>;

    /// When this returns `Ok`, the transaction is durable. After an error it has ended, too. If the connection was lost,
    /// it may have been stored all the same.
    fn commit(&mut self) -> Result<(), StoreError>;

    /// Ends the transaction, and stores nothing of it.
    fn rollback(&mut self);

    /// Runs a statement. In a transaction, it may only be sent with a later call, which then gets its error.
    fn execute(&mut self, sql: &str, params: &[Value]) -> Result<(), StoreError>;

    /// Runs a statement, and returns its rows.
    fn query(&mut self, sql: &str, params: &[Value]) -> Result<Vec<Row>, StoreError>;

    /// Like [`execute`](Self::execute), for many rows.
    fn execute_all(&mut self, bulk: &Bulk, rows: Vec<Values>) -> Result<(), StoreError> {
        self.query_all(bulk, rows).map(drop)
    }

    /// Like [`query`](Self::query), for many rows.
    fn query_all(&mut self, bulk: &Bulk, rows: Vec<Values>) -> Result<Vec<Row>, StoreError> {
        let mut found = Vec::new();
        for row in &rows {
            found.append(&mut self.query(bulk.one, row)?);
        }
        Ok(found)
    }

    /// Checks that the storage is still in place.
    fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Whether it is in memory only.
    fn is_volatile(&self) -> bool {
        false
    }

    /// Size of the data in bytes. `None` if the engine does not know: its files do not shrink when rows are deleted.
    fn size(&mut self) -> Result<Option<u64>, StoreError> {
        Ok(None)
    }

    /// Gives some of the room of deleted rows back to the file system.
    fn shrink(&mut self) -> Result<(), StoreError> {
        Ok(())
    }
}

impl dyn Database + '_ {
    /// Does work in a transaction: all of it, or nothing.
    pub(crate) fn transaction<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.begin()?;
        let done = work(self).inspect_err(|_| self.rollback())?;
        self.commit().map(|()| done)
    }

    /// Runs a query, and converts each row.
    pub(crate) fn rows<T>(
        &mut self,
        sql: &str,
        params: &[Value],
        convert: impl Fn(&Row) -> Result<T, StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        self.query(sql, params)?.iter().map(convert).collect()
    }

    /// Runs a query that returns one value at most.
    pub(crate) fn value<T: FromSql>(&mut self, sql: &str, params: &[Value]) -> Result<Option<T>, StoreError> {
        Ok(self.rows(sql, params, |row| row.get(0))?.pop().flatten())
    }

    /// Inserts a row, or replaces the one with the same `key`. Both are lists of columns: `"a, b"`.
    pub(crate) fn upsert(
        &mut self,
        table: &str,
        (key, others): (&str, &str),
        values: &[Value],
    ) -> Result<(), StoreError> {
        let new = others.split(',').map(|column| format!("excluded.{}", column.trim()));
        let (places, new) = (placeholders(values.len()), new.collect::<Vec<_>>().join(", "));
        let set =
            if others.contains(',') { format!("({others}) = ({new})") } else { format!("{others} = {new}") };
        let sql = format!(
            "INSERT INTO {table} ({key}, {others}) VALUES ({places}) ON CONFLICT ({key}) DO UPDATE SET {set}"
        );
        self.execute(&sql, values)
    }
}

/// `?1, ?2, ...`
pub(crate) fn placeholders(count: usize) -> String {
    (1..=count).map(|n| format!("?{n}")).collect::<Vec<_>>().join(", ")
}

/// A row of a result.
#[derive(Debug)]
pub(crate) struct Row(pub(crate) Vec<Value>);

impl Row {
    /// The value of a column.
    pub(crate) fn get<T: FromSql>(&self, column: usize) -> Result<T, StoreError> {
        let value = self.0.get(column).ok_or_else(|| damaged("a column is missing"))?;
        T::column_result(value.into()).map_err(|error| damaged(&error.to_string()))
    }

    /// A number that is not negative.
    pub(crate) fn unsigned(&self, column: usize) -> Result<u64, StoreError> {
        self.get(column).map(i64::unsigned_abs)
    }
}

/// Decodes the first column.
pub(crate) fn body<M: prost::Message + Default>(row: &Row) -> Result<M, StoreError> {
    let Some(Value::Blob(body)) = row.0.first() else { return Err(damaged("a record is missing")) };
    M::decode(body.as_slice()).map_err(|error| damaged(&error.to_string()))
}

pub(crate) fn number(n: impl TryInto<i64>) -> i64 {
    n.try_into().unwrap_or(i64::MAX)
}

fn damaged(what: &str) -> StoreError {
    StoreError(format!("it is damaged ({what}); restore it from a backup"))
}
