//! Creates and migrates the tables.

use rusqlite::params;

use super::{
    driver::{Address, Connection},
    statement::{READING, Statement, WRITING},
    transactions::PATIENCE,
};
use crate::{database::number, error::StoreError};

/// Each migration upgrades the tables from the version before.
const MIGRATIONS: [&str; 2] = [include_str!("schema_1.sql"), include_str!("schema_2.sql")];

/// The table of the version. A lock on it lets one supervisor migrate at a time. Advisory locks would not work behind a
/// pooler. A user who owns the schema need not have the right to create one.
const FIRST: &str = "
    DO $$ BEGIN IF to_regnamespace('wardkeep') IS NULL THEN CREATE SCHEMA wardkeep; END IF; END $$;
    CREATE TABLE IF NOT EXISTS wardkeep.version AS SELECT 0::bigint AS number";

/// Brings the tables up to date. Several supervisors may do that at the same time.
///
/// # Errors
/// Fails if the database cannot be reached or written, or has tables of a later version.
pub(crate) async fn migrate(address: &Address) -> Result<(), StoreError> {
    let mut connection = Connection::new(address.clone());
    if !has_tables(&mut connection).await? {
        let create =
            vec![Statement::begin(WRITING, PATIENCE), Statement::Script(FIRST.into()), Statement::commit()];
        // It also fails if another supervisor was faster.
        if let Err(error) = connection.begin(create, PATIENCE).await
            && !has_tables(&mut connection).await?
        {
            return Err(error);
        }
    }
    let locked = vec![
        Statement::begin(WRITING, PATIENCE),
        Statement::Script("LOCK TABLE version IN EXCLUSIVE MODE".into()),
        Statement::new("SELECT number FROM version", &[])?,
    ];
    let version = connection.begin(locked, PATIENCE).await?.first().map_or(Ok(0), |row| row.get(0))?;
    check(version)?;
    let mut statements = Vec::new();
    for (from, migration) in MIGRATIONS.into_iter().enumerate().filter(|(from, _)| number(*from) >= version) {
        statements.push(Statement::Script(migration.into()));
        statements.push(Statement::new("UPDATE version SET number = ?1", params![number(from + 1)])?);
    }
    statements.push(Statement::commit());
    connection.go_on(statements, PATIENCE).await.map(drop)
}

async fn has_tables(connection: &mut Connection) -> Result<bool, StoreError> {
    let look = Statement::new("SELECT 1 WHERE to_regclass('wardkeep.version') IS NOT NULL", &[])?;
    let found = connection
        .begin(vec![Statement::begin(READING, PATIENCE), look, Statement::commit()], PATIENCE)
        .await?;
    Ok(!found.is_empty())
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
