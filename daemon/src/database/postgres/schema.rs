//! Creates and migrates the tables.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    driver::{Address, Connection},
    statement::{READING, Statement, WRITING},
    transactions::PATIENCE,
};
use crate::{
    database::{Row, number, params},
    error::StoreError,
};

/// Each migration upgrades the tables from the version before.
const MIGRATIONS: [&str; 2] = [include_str!("schema_1.sql"), include_str!("schema_2.sql")];

/// The table of the version. A lock on it lets one supervisor migrate at a time. Advisory locks would not work behind a
/// pooler. A user who owns the schema need not have the right to create one.
const FIRST: &str = "
    DO $$ BEGIN IF to_regnamespace('wardkeep') IS NULL THEN CREATE SCHEMA wardkeep; END IF; END $$;
    CREATE TABLE IF NOT EXISTS wardkeep.version AS SELECT 0::bigint AS number";

/// Tables of one row that were created without a primary key, and the column for it. PostgreSQL refuses to update such a
/// table once it is in a publication. The keys are no new version: earlier releases work with them, so they can keep
/// running while supervisors are upgraded one by one.
const KEYS: [(&str, &str); 4] =
    [("version", "number"), ("lease", "epoch"), ("authority", "version"), ("request_key", "key")];

/// How long adding a key may hold up a leader, and the pause before the next try.
const KEY_PATIENCE: Duration = Duration::from_millis(100);
const KEY_PAUSE: Duration = Duration::from_secs(3);

/// The tables without a key, and whether this role may change them.
const WITHOUT_KEY: &str = "SELECT relname::text, pg_has_role(relowner, 'USAGE') FROM pg_class AS ours
    WHERE relnamespace = to_regnamespace('wardkeep') AND relkind = 'r'
    AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = ours.oid AND indisprimary)";

const VERSION: &str = "SELECT number, (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'version'::regclass) FROM version";

/// What a role needs to know before it creates or uses the tables.
const LOOK: &str = "SELECT current_setting('server_encoding'), current_user::text,
    coalesce(has_schema_privilege(to_regnamespace('wardkeep'), 'CREATE'), has_database_privilege(current_database(), 'CREATE')),
    count(tablename) FILTER (WHERE tablename = 'version'),
    coalesce(bool_and(has_schema_privilege('wardkeep', 'USAGE') AND has_table_privilege(oid, 'SELECT')
        AND has_table_privilege(oid, 'INSERT') AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')), true)
    FROM (SELECT oid, relname AS tablename FROM pg_class
        WHERE relnamespace = to_regnamespace('wardkeep') AND relkind = 'r' AND relname::text = ANY (string_to_array(?1, ' '))) AS ours";

/// The tables whose privileges are checked.
const TABLES: &str =
    "version lease authority supervisor event intent hold node error job queue rate_used job_count";

/// Why a database cannot be used.
#[derive(Debug)]
pub(crate) enum Unusable {
    /// It may be starting, or somebody may be changing its password.
    ForNow(StoreError),
    /// Waiting does not help.
    ForGood(StoreError),
}

impl From<StoreError> for Unusable {
    fn from(why: StoreError) -> Self {
        Self::ForNow(why)
    }
}

/// Brings the tables up to date. Several supervisors may do that at the same time.
///
/// # Errors
/// Fails if the database cannot be reached or written, is not fit for a store, or has tables of a later version.
pub(crate) async fn migrate(address: &Address) -> Result<(), Unusable> {
    let mut connection = Connection::new(address.clone());
    if !has_tables(&mut connection).await? {
        // It also fails if another supervisor was faster.
        if let Err(error) = run(&mut connection, WRITING, Statement::Script(FIRST.into())).await
            && !has_tables(&mut connection).await?
        {
            return Err(error.into());
        }
    }
    // A migration updates the version, which needs its key.
    let _ = add_keys(&mut connection).await;
    let locked = vec![
        Statement::begin(WRITING, PATIENCE),
        Statement::Script("LOCK TABLE version IN EXCLUSIVE MODE".into()),
        Statement::new(VERSION, &[]),
    ];
    let rows = connection.begin(locked, PATIENCE).await?;
    let (version, is_owner) = match rows.first() {
        Some(row) => (row.get(0)?, row.get(1)?),
        None => (0, true),
    };
    check(version).map_err(Unusable::ForGood)?;
    if version < number(MIGRATIONS.len()) && !is_owner {
        let why = "its tables need a migration; start once with the role that owns them";
        return Err(Unusable::ForGood(StoreError(why.into())));
    }
    let mut statements = Vec::new();
    for (from, migration) in MIGRATIONS.into_iter().enumerate().filter(|(from, _)| number(*from) >= version) {
        statements.push(Statement::Script(migration.into()));
        statements.push(Statement::new("UPDATE version SET number = ?1", params![number(from + 1)]));
    }
    statements.push(Statement::commit());
    connection.go_on(statements, PATIENCE).await?;
    // If this fails, `complete_keys` goes on.
    let _ = add_keys(&mut connection).await;
    Ok(())
}

/// Runs a statement in a transaction of its own.
async fn run(connection: &mut Connection, mode: &str, statement: Statement) -> Result<Vec<Row>, StoreError> {
    connection.begin(vec![Statement::begin(mode, PATIENCE), statement, Statement::commit()], PATIENCE).await
}

/// Also refuses a database in which this role cannot create the tables, or cannot use them.
async fn has_tables(connection: &mut Connection) -> Result<bool, Unusable> {
    let row = run(connection, READING, Statement::new(LOOK, params![TABLES]))
        .await?
        .pop()
        .unwrap_or(Row(Vec::new()));
    let (encoding, role): (String, String) = (row.get(0)?, row.get(1)?);
    let (may_create, has_tables, may_use): (bool, bool, bool) = (row.get(2)?, row.get(3)?, row.get(4)?);
    Err(Unusable::ForGood(StoreError(match encoding.as_str() {
        _ if !may_use => format!(
            "role {role} cannot use its tables; grant it USAGE on the schema wardkeep, and SELECT, INSERT, UPDATE and \
             DELETE on all tables there"
        ),
        _ if has_tables => return Ok(true),
        "UTF8" | "SQL_ASCII" if may_create => return Ok(false),
        "UTF8" | "SQL_ASCII" => {
            format!(
                "role {role} cannot create its tables; make it the owner of the database, or of a schema wardkeep"
            )
        }
        _ => format!(
            "its encoding is {encoding}, not UTF8; make one with `createdb --encoding UTF8 --template template0`"
        ),
    })))
}

/// Tries until all keys are there that this role may add. A long reader, such as `pg_dump`, keeps them from being added.
pub(super) async fn complete_keys(address: Address) {
    loop {
        sleep(KEY_PAUSE).await;
        match add_keys(&mut Connection::new(address.clone())).await {
            Ok(left) if left.is_empty() => return,
            Ok(left) => {
                return tracing::warn!(
                    "store: {} have no primary key, so keep them out of publications, or start once with the role that \
                     owns them",
                    left.join(", ")
                );
            }
            Err(why) => tracing::debug!("store: cannot add primary keys yet: {why}"),
        }
    }
}

/// Returns the tables that this role may not change. Each table has a short transaction of its own, so a leader at work
/// neither waits long nor deadlocks with it.
async fn add_keys(connection: &mut Connection) -> Result<Vec<String>, StoreError> {
    let mut left = Vec::new();
    for row in run(connection, READING, Statement::new(WITHOUT_KEY, &[])).await? {
        let (table, is_owner): (String, bool) = (row.get(0)?, row.get(1)?);
        match KEYS.iter().find(|(name, _)| *name == table) {
            Some((_, column)) if is_owner => {
                let add = format!(
                    "SET LOCAL lock_timeout = {}; LOCK TABLE {table}; DO $$ BEGIN
                    IF NOT EXISTS (SELECT FROM pg_index WHERE indrelid = '{table}'::regclass AND indisprimary)
                    THEN ALTER TABLE {table} ADD PRIMARY KEY ({column}); END IF; END $$",
                    KEY_PATIENCE.as_millis()
                );
                run(connection, WRITING, Statement::Script(add)).await?;
            }
            Some(_) => left.push(format!("wardkeep.{table}")),
            None => {}
        }
    }
    Ok(left)
}

/// Refuses the tables of a later version.
pub(super) fn check(version: i64) -> Result<(), StoreError> {
    let known = number(MIGRATIONS.len());
    if version > known {
        return Err(StoreError(format!(
            "it was written by a newer wardkeep (version {version}, this one reads up to {known}); use that one"
        )));
    }
    Ok(())
}
