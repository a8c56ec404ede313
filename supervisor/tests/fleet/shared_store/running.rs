//! Databases as people run them: away at the start, with a new password, a publication, another encoding, few privileges.

use std::fs;

use futures_util::FutureExt as _;
use nix::sys::signal::Signal;
use tokio::task::{JoinSet, coop::unconstrained};
use tokio_postgres::NoTls;
use tonic::transport::Endpoint;
use wardkeep_client::{Job, Jobs};
use wardkeep_proto::v1::{GetJobRequest, jobs_client::JobsClient};

use super::{Fleet, ward_runs};
use crate::binary::within;

impl Fleet {
    /// Repeats `health` until it prints this, and returns its exit code.
    async fn health(&self, says: &str) -> i32 {
        loop {
            let (code, out, err) =
                self.run_with("me", &format!("health --supervisor {}", self.addresses[0]), None).await;
            if (out + &err).contains(says) {
                return code;
            }
        }
    }

    fn uses(&mut self, user: &str, database: &str) {
        self.env =
            vec![("WARDKEEP_STORE", format!("postgres://{user}@{}/{database}", self.postgres.address))];
    }
}

const SERVE: &str = "serve supervisor --listen 127.0.0.1:0";

#[tokio::test]
async fn a_supervisor_waits_for_its_database_and_follows_a_new_password() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        fleet.postgres.sql("CREATE ROLE ana LOGIN SUPERUSER PASSWORD 'hunter2'");
        fleet.postgres.crash();
        let rules = "host all ana all scram-sha-256\nhost all wardkeep all trust";
        fs::write(fleet.postgres.data().join("pg_hba.conf"), rules).unwrap();
        fleet.uses("ana", "fleet");
        fleet.site.write("password", "hunter2\n");
        fleet.env.push(("WARDKEEP_STORE_PASSWORD_FILE", fleet.site.path("password")));
        let args = ["supervisor", "--listen", &fleet.addresses[0]];
        let mut impatient = fleet.start("sup-0", &args, "waiting for the store postgres://ana@").await;
        impatient.signal(Signal::SIGTERM);
        assert!(impatient.ended().await.success());
        let _supervisor = fleet.start("sup-0", &args, "waiting for the store").await;
        assert_eq!(fleet.health("waiting for the store").await, 1);
        fleet
            .fails("me", &format!("status --supervisor {}", fleet.addresses[0]), None, "error connecting")
            .await;

        fleet.postgres.resume();
        fleet.logs("sup-0", "this supervisor leads").await;
        fleet.postgres.sql("ALTER ROLE ana PASSWORD 'new'");
        fleet.postgres.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'ana'");
        assert_eq!(fleet.health("password authentication failed").await, 1);
        fleet.site.write("password", "new\n");
        fleet.status("me", &fleet.addresses[0], |_| true).await;
        assert_eq!(fleet.health("serving").await, 0);
        assert!(!fleet.site.lines("sup-0.log").concat().contains("hunter2"));
    })
    .await;
}

#[tokio::test]
async fn a_publication_of_all_tables_stops_no_leader() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        fleet.postgres.sql("CREATE PUBLICATION everything FOR ALL TABLES");
        let _leader = fleet.supervisor(0, "leads").await;
        let without_key = "SELECT count(*) FROM pg_publication_tables WHERE NOT EXISTS \
            (SELECT FROM pg_index WHERE indrelid = to_regclass('wardkeep.' || tablename) AND indisprimary)";
        assert_eq!(fleet.postgres.sql(without_key), "0");
    })
    .await;
}

#[tokio::test]
async fn a_key_that_a_backup_has_held_up_is_added_afterwards() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        fleet.ok("me", "store export").await;
        fleet.postgres.sql(
            "ALTER TABLE wardkeep.lease DROP CONSTRAINT lease_pkey; CREATE PUBLICATION p FOR ALL TABLES",
        );
        let (backup, connection) = tokio_postgres::connect(&fleet.postgres.url(), NoTls).await.unwrap();
        let _connection = JoinSet::from_iter([connection]);
        backup.batch_execute("BEGIN; LOCK TABLE wardkeep.lease IN ACCESS SHARE MODE").await.unwrap();
        let _supervisor =
            fleet.start("sup-0", &["supervisor", "--listen", &fleet.addresses[0]], "replica identity").await;
        drop(backup);
        fleet.logs("sup-0", "this supervisor leads").await;
    })
    .await;
}

#[tokio::test]
async fn an_existing_store_keeps_the_letters_of_its_encoding_as_they_are() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        fleet.ok("me", "store export").await;
        fleet
            .postgres
            .sql("UPDATE pg_database SET encoding = pg_char_to_encoding('WIN1251') WHERE datname = 'fleet'");
        let _leader = fleet.supervisor(0, "leads").await;
        fleet.ok("me", &format!("job add a.B/C {{}} --key я→ --supervisor {}", fleet.addresses[0])).await;
        let stored = "SELECT count(*) FROM wardkeep.job WHERE key = chr(255) || chr(26) || '2192;'";
        assert_eq!(fleet.postgres.sql(stored), "1");
    })
    .await;
}

#[tokio::test]
async fn a_database_that_is_not_fit_is_refused_and_a_role_that_only_writes_rows_leads() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        fleet.postgres.sql("CREATE DATABASE latin ENCODING LATIN1 TEMPLATE template0");
        fleet.uses("wardkeep", "latin");
        fleet.fails("me", SERVE, None, "its encoding is LATIN1, not UTF8").await;
        fleet.postgres.sql("CREATE ROLE ana LOGIN");
        fleet.uses("ana", "fleet");
        fleet.fails("me", SERVE, None, "role ana cannot create its tables").await;
        fleet.ok("me", &format!("store export --store {}", fleet.postgres.url())).await;
        fleet.fails("me", SERVE, None, "role ana cannot use its tables; grant it USAGE").await;
        fleet.postgres.sql(
            "GRANT USAGE ON SCHEMA wardkeep TO ana; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA wardkeep TO ana",
        );
        let (_leader, _node) = (fleet.supervisor(0, "leads").await, fleet.node(&fleet.addresses[0]).await);
        fleet.ok("me", &format!("job add a.B/C {{}} --supervisor {}", fleet.addresses[0])).await;
        fleet.status("me", &fleet.addresses[0], ward_runs).await;
    })
    .await;
}

#[tokio::test]
async fn an_existing_latin1_store_keeps_any_text_and_a_refused_row_costs_no_lease() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        fleet.ok("me", "store export").await;
        fleet
            .postgres
            .sql("UPDATE pg_database SET encoding = pg_char_to_encoding('LATIN1') WHERE datname = 'fleet'");
        fleet.postgres.sql("ALTER TABLE wardkeep.event ADD CHECK (text NOT LIKE '%forbidden%')");
        let _daemons = (fleet.supervisor(0, "leads").await, fleet.node(&fleet.addresses[0]).await);
        let at = format!("--supervisor {}", fleet.addresses[0]);
        fleet.status("me", &fleet.addresses[0], ward_runs).await;
        for reason in ["forbidden", "é→😀"] {
            fleet.ok("me", &format!("ward restart n/w -y --reason {reason} {at}")).await;
        }
        fleet.logs("sup-0", "an entry is left out").await;
        let export = fleet.ok("me", "store export").await;
        assert!(
            export.contains("é→😀") && !fleet.site.lines("sup-0.log").concat().contains("no longer leads")
        );
        fleet.site.write("export", &export);
        fleet.env = vec![("WARDKEEP_STORE", fleet.postgres.database("copy"))];
        assert_eq!(fleet.run_with("me", "store import", Some("export")).await.0, 0);
        assert_eq!(fleet.ok("me", "store export").await, export);
    })
    .await;
}

#[tokio::test]
async fn a_client_that_waits_for_many_jobs_leaves_a_standby_free_for_others() {
    let Some(fleet) = Fleet::new() else { return };
    within(async {
        let _supervisors = (fleet.supervisor(0, "leads").await, fleet.supervisor(1, "stands by").await);
        let standby = format!("http://{}", fleet.addresses[1]);
        let jobs = Jobs::at(&standby).unwrap();
        let id = jobs.add(Job::call("a.B/C", &())).await.unwrap().to_string();
        let endpoint = Endpoint::from_shared(standby).unwrap().buffer_size(10_000);
        let greedy = [endpoint.connect().await.unwrap(), endpoint.connect().await.unwrap()];
        let ask = |n: usize, wait| {
            let (mut client, request) =
                (JobsClient::new(greedy[n % 2].clone()), GetJobRequest { id: id.clone(), wait });
            Box::pin(unconstrained(async move { client.get_job(request).await }))
        };
        // More than the leader allows on one connection. The first poll queues each.
        let mut waits = Vec::from_iter((0..4_200).map(|n| ask(n, true)));
        assert!(waits.iter_mut().all(|wait| wait.now_or_never().is_none()));
        // These follow the waits on their connections.
        tokio::try_join!(ask(0, false), ask(1, false)).unwrap();
        jobs.add(Job::call("a.B/C", &())).await.unwrap();
    })
    .await;
}
