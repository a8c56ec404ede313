//! The row of the lease, and the list of supervisors.

use std::time::Duration;

use chrono::DateTime;
use tokio::task::JoinSet;
use wardkeep_proto::{timestamp, v1};

use super::{
    driver::{Address, Connection},
    schema,
    statement::{READING, Statement, WRITING},
};
use crate::{
    database::{Row, number, params},
    election::{LeaseStore, Seen},
    error::StoreError,
};

/// The channel on which a leader says that it has given the lease back.
const CHANNEL: &str = "wardkeep_lease";

const TAKE: &str = "UPDATE lease SET epoch = greatest(millis(clock_timestamp()), epoch + 1), holder = ?1,
    since = clock_timestamp(), ends_at = clock_timestamp() + ?2 * interval '1 ms'
    WHERE ends_at <= clock_timestamp() RETURNING epoch";

/// The lease can be written on a full disk, because its row keeps its place. The history cannot. This takes 256 kB, if the
/// role may create tables. No publication has an unlogged table.
const NEED_ROOM: &str = "DO $$ BEGIN IF has_schema_privilege('wardkeep', 'CREATE') THEN
    CREATE UNLOGGED TABLE room AS SELECT generate_series(1, 7000); DROP TABLE room; END IF; END $$";

const RENEW: &str = "UPDATE lease SET ends_at = clock_timestamp() + ?2 * interval '1 ms'
    WHERE epoch = ?1 AND ends_at > clock_timestamp() RETURNING epoch";

const RELEASE: &str =
    "UPDATE lease SET ends_at = clock_timestamp(), epoch = greatest(epoch, ?2) WHERE epoch = ?1";

/// One row for each supervisor, and at least one.
const LOOK: &str = "SELECT (SELECT number FROM version), epoch, holder, millis(since), millis(ends_at),
    millis(clock_timestamp()), current_setting('synchronous_commit'), current_setting('synchronous_standby_names'),
    address, millis(seen_at) FROM lease LEFT JOIN supervisor ON true ORDER BY address";

/// The lease, as one supervisor uses it.
pub(crate) struct PostgresLease {
    connection: Connection,
    store: String,
    /// Where other supervisors reach this one.
    own: String,
    length: Duration,
    /// The lease cannot be written while it is in a publication and lacks its key.
    _keys: JoinSet<()>,
}

impl PostgresLease {
    pub(crate) fn new(address: &Address, own: String, length: Duration) -> Self {
        Self {
            connection: Connection::new(address.clone()).listening(CHANNEL),
            store: address.to_string(),
            own,
            length,
            _keys: JoinSet::from_iter([schema::complete_keys(address.clone())]),
        }
    }

    /// Begins a transaction with these statements.
    async fn begin(&mut self, mode: &str, statements: Vec<Statement>) -> Result<Vec<Row>, StoreError> {
        let all = [Statement::begin(mode, self.length / 2)].into_iter().chain(statements).collect();
        self.connection.begin(all, self.length).await
    }

    /// Changes the list of supervisors. This does not wait for the disk or for a standby.
    async fn list(&mut self, sql: &str) -> Result<(), StoreError> {
        let forget = "SET LOCAL synchronous_commit = off;
            DELETE FROM supervisor WHERE seen_at < clock_timestamp() - interval '1 day'";
        let statements = vec![
            Statement::Script(forget.into()),
            Statement::new(sql, params![self.own]),
            Statement::commit(),
        ];
        self.begin(WRITING, statements).await.map(drop)
    }

    fn seen(&self, rows: &[Row]) -> Result<Seen, StoreError> {
        let row = rows.first().ok_or_else(|| StoreError("the row of the lease is missing".into()))?;
        schema::check(row.get(0)?)?;
        let (now, time) =
            (row.get::<i64>(5)?, |millis| DateTime::from_timestamp_millis(millis).map(timestamp));
        let left = Duration::from_millis((row.get::<i64>(4)? - now).try_into().unwrap_or(0));
        let leader: String = if left.is_zero() { String::new() } else { row.get(2)? };
        let mut standbys = Vec::new();
        for row in rows {
            if let (Some(address), Some(seen_at)) =
                (row.get::<Option<String>>(8)?, row.get::<Option<i64>>(9)?)
                && address != leader
            {
                let missing = now - seen_at > number(self.length.as_millis());
                standbys.push(v1::Standby { address, seen_at: time(seen_at), missing });
            }
        }
        let (synchronous_commit, synchronous_standby_names): (String, String) = (row.get(6)?, row.get(7)?);
        let leadership = v1::Leadership {
            store: self.store.clone(),
            since: time(row.get(3)?),
            survives_primary: !synchronous_standby_names.is_empty() && synchronous_commit != "local",
            leader,
            standbys,
            synchronous_commit,
            synchronous_standby_names,
            problem: String::new(),
        };
        Ok(Seen { left, leadership })
    }
}

impl LeaseStore for PostgresLease {
    async fn look(&mut self) -> Result<Seen, StoreError> {
        let here = "INSERT INTO supervisor VALUES (?1, clock_timestamp())
            ON CONFLICT (address) DO UPDATE SET seen_at = excluded.seen_at";
        // On a full disk, it can still follow the leader.
        let _ = self.list(here).await;
        let rows = self.begin(READING, vec![Statement::new(LOOK, &[]), Statement::commit()]).await?;
        self.seen(&rows)
    }

    async fn take(&mut self) -> Result<Option<u64>, StoreError> {
        let take = Statement::new(TAKE, params![self.own, number(self.length.as_millis())]);
        // The COMMIT goes separately. If this waits too long for the last leader's writes, it must not take effect later.
        let epoch = self.begin(WRITING, vec![take]).await?.first().map(|row| row.unsigned(0)).transpose()?;
        let rest =
            epoch.map(|_| Statement::Script(NEED_ROOM.into())).into_iter().chain([Statement::commit()]);
        self.connection.go_on(rest.collect(), self.length).await?;
        Ok(epoch)
    }

    async fn renew(&mut self, epoch: u64) -> Result<bool, StoreError> {
        let renew = Statement::new(RENEW, params![number(epoch), number(self.length.as_millis())]);
        Ok(!self.begin(WRITING, vec![renew, Statement::commit()]).await?.is_empty())
    }

    async fn release(&mut self, epoch: u64, highest: u64) -> Result<(), StoreError> {
        let release = Statement::new(RELEASE, params![number(epoch), number(highest)]);
        let notify = Statement::Script(format!("NOTIFY {CHANNEL}"));
        self.begin(WRITING, vec![release, notify, Statement::commit()]).await.map(drop)
    }

    async fn leave(&mut self) -> Result<(), StoreError> {
        self.list("DELETE FROM supervisor WHERE address = ?1").await
    }

    async fn released(&mut self) {
        self.connection.notified().await;
    }
}
