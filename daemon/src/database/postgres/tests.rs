//! The lease and its fence, in a real PostgreSQL.

use std::time::Duration;

use tokio::{task::spawn_blocking, time::Instant};
use wardkeep_kit::Postgres as Server;

use super::{
    driver::Address,
    lease::PostgresLease,
    schema::{Unusable, migrate},
    transactions::{Postgres, User},
};
use crate::{
    database::{Database, params},
    election::{LeaseStore as _, lease::Lease},
};

/// No lease ends by itself during a test.
const LENGTH: Duration = Duration::from_secs(600);

async fn migrated(url: &str) -> Address {
    let address = Address::parse(url, None).unwrap();
    migrate(&address).await.unwrap();
    address
}

/// A leader's connection. It believes that it holds the lease, whatever the database says.
fn leader(address: &Address, epoch: u64) -> Box<dyn Database> {
    Postgres::open(address, User::Leader(Lease::new(epoch, LENGTH, Instant::now(), Default::default())))
        .unwrap()
}

/// A new database on this server, as its leader uses it.
pub(crate) fn empty(server: &Server) -> Box<dyn Database> {
    let url = server.database(&format!("db_{}", fastrand::u64(..)));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let address = migrated(&url).await;
        leader(&address, PostgresLease::new(&address, "a".into(), LENGTH).take().await.unwrap().unwrap())
    })
}

const HOLD: &str = "INSERT INTO hold VALUES ('n', ?1, 0)";

#[tokio::test]
async fn a_takeover_waits_for_writes_in_flight_and_a_renewal_does_not() {
    let Some(server) = Server::start() else { return };
    let address = migrated(&server.url()).await;
    let [mut a, mut b] = ["a", "b"].map(|own| PostgresLease::new(&address, own.into(), LENGTH));
    let first = a.take().await.unwrap().unwrap();
    assert_eq!(b.take().await.unwrap(), None, "it is held");
    let mut old = leader(&address, first);
    old.begin().unwrap();
    old.query(HOLD, params!["in flight"]).unwrap();
    assert!(a.renew(first).await.unwrap());

    server.sql("UPDATE wardkeep.lease SET ends_at = now()");
    assert!(!a.renew(first).await.unwrap(), "it is only renewed while it is valid");
    let commit = async {
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        wardkeep_kit::within(wardkeep_kit::until(|| server.sql(waits) == "1")).await;
        spawn_blocking(move || old.commit().map(|()| old)).await.unwrap().unwrap()
    };
    let (second, mut old) = tokio::join!(b.take(), commit);
    assert!(second.unwrap().unwrap() > first);

    let refused = old.execute(HOLD, params!["too late"]).unwrap_err();
    assert_eq!(refused.0, format!("the lease of epoch {first} has ended"));
    assert!(old.query("DELETE FROM hold RETURNING 1", &[]).is_err());
    assert_eq!(server.sql("SELECT ward FROM wardkeep.hold"), "in flight");
    assert_eq!(a.look().await.unwrap().leadership.leader, "b");
}

#[tokio::test]
async fn a_lease_that_is_released_is_announced_and_the_next_epoch_is_above_what_nodes_have_seen() {
    let Some(server) = Server::start() else { return };
    let address = migrated(&server.url()).await;
    let [mut a, mut b] = ["a", "b"].map(|own| PostgresLease::new(&address, own.into(), LENGTH));
    let first = a.take().await.unwrap().unwrap();
    assert!(!b.look().await.unwrap().left.is_zero());
    a.release(first, 2 * first).await.unwrap();
    wardkeep_kit::within(b.released()).await;
    assert_eq!(b.take().await.unwrap(), Some(2 * first + 1));
    a.release(first, 0).await.unwrap();
    assert!(b.renew(2 * first + 1).await.unwrap(), "a late release ends only its own lease");
}

#[tokio::test]
async fn supervisors_migrate_at_the_same_time_and_refuse_a_later_version() {
    let Some(server) = Server::start() else { return };
    let address = Address::parse(&server.url(), None).unwrap();
    futures_util::future::try_join_all((0..6).map(|_| migrate(&address))).await.unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM wardkeep.lease, wardkeep.version"), "1");
    server.sql("UPDATE wardkeep.version SET number = 99");
    let newer = "it was written by a newer wardkeep (version 99, this one reads up to 2); use that one";
    assert!(matches!(migrate(&address).await, Err(Unusable::ForGood(why)) if why.0 == newer));
    assert_eq!(PostgresLease::new(&address, "a".into(), LENGTH).look().await.err().unwrap().0, newer);
}

#[test]
fn a_failed_statement_ends_its_transaction_and_a_lost_connection_is_opened_again() {
    let Some(mut server) = Server::start() else { return };
    let mut database = empty(&server);
    let twice = |database: &mut dyn Database| (0..2).try_for_each(|_| database.execute(HOLD, params!["w"]));
    assert!(database.transaction(|database| twice(database)).is_err());
    database.execute(HOLD, params!["with\0zero"]).unwrap();
    server.crash();
    server.resume();
    assert_eq!(database.value::<String>("SELECT ward FROM hold", &[]).unwrap().unwrap(), "with\0zero");
}

#[tokio::test]
async fn a_server_that_takes_no_writes_is_left_for_one_that_does() {
    let (Some(one), Some(other)) = (Server::start(), Server::start()) else { return };
    migrated(&one.url()).await;
    migrated(&other.url()).await;
    let make = async |server: &Server, read_only: &str| {
        server.set("default_transaction_read_only", read_only);
        wardkeep_kit::until(|| server.sql("SHOW transaction_read_only") == read_only).await;
    };
    make(&other, "on").await;
    let both = format!("postgres://wardkeep@{},{}/fleet", other.address, one.address);
    let mut database = Postgres::open(&Address::parse(&both, None).unwrap(), User::Anyone).unwrap();
    database.execute(HOLD, params!["first"]).unwrap();
    make(&one, "on").await;
    make(&other, "off").await;
    assert_eq!(database.execute(HOLD, params!["refused"]).unwrap_err().0, "the database takes no writes");
    database.execute(HOLD, params!["second"]).unwrap();
    assert_eq!([one, other].map(|server| server.sql("SELECT ward FROM wardkeep.hold")), ["first", "second"]);
}
