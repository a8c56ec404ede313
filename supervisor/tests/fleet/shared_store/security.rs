//! Certificates with several supervisors, and TLS to the database.

use std::{fs, os::unix::fs::PermissionsExt as _};

use nix::sys::signal::Signal;
use wardkeep_kit::Postgres;

use super::{Fleet, ward_runs};
use crate::binary::within;

const SECRET: &str = "0123456789abcdef0123456789abcdef";

impl Fleet {
    /// Lets a machine join at a supervisor, with a token that was made on the machine of the first.
    async fn join(&self, role: &str, name: &str, at: &str) {
        let line = self.ok("sup-0", &format!("tls token --role {role} --name {name}")).await;
        self.ok(name, &format!("{} --address {at}", line.trim().strip_prefix("wardkeep ").unwrap())).await;
    }
}

#[tokio::test]
async fn all_supervisors_share_the_authority_and_the_leader_knows_who_has_called_another() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        let [a, b, _] = fleet.addresses.clone();
        let init = format!("tls init --name {a}");
        fleet.fails("sup-0", &init, None, "--store-secret-file").await;
        fleet.site.write("secret", SECRET);
        fleet.site.write("wrong", &SECRET.replace('0', "1"));
        fleet.env.push(("WARDKEEP_STORE_SECRET_FILE", fleet.site.path("secret")));
        fleet.ok("sup-0", &init).await;
        let stored = fleet.postgres.sql("SELECT encode(sealed, 'escape') FROM wardkeep.authority");
        assert!(stored.len() > 500 && !stored.contains("PRIVATE KEY"));
        let wrong = format!("tls ls --store-secret-file {}", fleet.site.path("wrong"));
        fleet.fails("sup-1", &wrong, None, "cannot decrypt the authority").await;

        let (first, _second) = (fleet.supervisor(0, "leads").await, fleet.supervisor(1, "stands by").await);
        for (role, name) in [("node", "n"), ("operator", "eve"), ("viewer", "vic")] {
            fleet.join(role, name, &b).await;
        }
        let standby = format!("https://{b}");
        let _node = fleet.node(&standby).await;
        fleet.status("vic", &standby, ward_runs).await;
        let restart = format!("ward restart n/w -y --supervisor {standby}");
        let (code, _, denied) = fleet.run_with("vic", &restart, None).await;
        assert_eq!(code, 7, "{denied}");
        let id = denied.rsplit("[error ").next().unwrap().trim_end_matches([']', '\n']);
        while fleet.run_with("vic", &format!("error show {id} --supervisor https://{a}"), None).await.0 != 0 {
        }
        fleet.ok("eve", &restart).await;
        let events = fleet.ok("vic", &format!("events --supervisor {standby}")).await;
        assert!(
            events.contains("requested by operator/eve") && events.contains("viewer/vic may not call"),
            "{events}"
        );
        fleet.fails("n", "tls token", None, "it has a certificate already").await;

        fleet.ok("sup-0", "tls revoke operator/eve").await;
        while !fleet.run_with("eve", &restart, None).await.2.contains("revoked") {}
        first.signal(Signal::SIGTERM);
        fleet.logs("sup-1", "this supervisor leads").await;
        fleet.status("vic", &format!("https://{a},{b}"), ward_runs).await;

        // A backup has the authority, too.
        fleet.site.write("export", &fleet.ok("sup-0", "store export").await);
        let import = format!("store import --data-dir {}", fleet.site.path("data"));
        assert_eq!(fleet.run_with("alone", &import, Some("export")).await.0, 0);
        let other = format!("--store {}", fleet.postgres.database("other"));
        fleet.ok("other", &format!("{init} {other}")).await;
        fleet
            .fails("other", &format!("store import {other}"), Some("export"), "another certificate authority")
            .await;
        fleet.env.clear();
        assert!(fleet.ok("alone", "tls ls").await.contains("viewer/vic"));
    })
    .await;
}

#[tokio::test]
async fn a_supervisor_with_a_certificate_follows_no_leader_without_one() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        let _plain = fleet.supervisor(0, "leads").await;
        fleet.site.write("secret", SECRET);
        fleet.env.push(("WARDKEEP_STORE_SECRET_FILE", fleet.site.path("secret")));
        fleet.ok("sup-1", &format!("tls init --name {}", fleet.addresses[1])).await;
        let args =
            ["supervisor", "--config", &fleet.site.path("supervisor.toml"), "--listen", &fleet.addresses[1]];
        fleet.start("sup-1", &args, "cannot reach the leader").await;
    })
    .await;
}

#[tokio::test]
async fn the_database_is_reached_with_tls_and_a_password() {
    let Some(mut fleet) = Fleet::new() else { return };
    within(async {
        let [own, other] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
        fleet.site.write("own.crt", &own.cert.pem());
        fleet.site.write("other.crt", &other.cert.pem());
        fleet.site.write("password", "hunter2\n");
        fleet.postgres.sql("CREATE USER ana PASSWORD 'hunter2'; CREATE SCHEMA wardkeep AUTHORIZATION ana");
        fleet.postgres.set("ssl", "on");
        let rules = "host all wardkeep all trust\nhostssl all ana all scram-sha-256\n".to_owned();
        for (name, text) in [
            ("server.crt", own.cert.pem()),
            ("server.key", own.signing_key.serialize_pem()),
            ("pg_hba.conf", rules),
        ] {
            let path = fleet.postgres.data().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            Postgres::hand_over(&path);
        }
        fleet.postgres.crash();
        fleet.postgres.resume();

        let port = fleet.postgres.address.port();
        let export =
            |query: &str| format!("store export --store postgres://ana@localhost:{port}/fleet?{query}");
        let checked = |file| format!("sslmode=verify-full&sslrootcert={}", fleet.site.path(file));
        let (right, wrong) = (checked("own.crt"), checked("other.crt"));
        fleet.env = vec![("PGPASSWORD", "wrong".into())];
        fleet.fails("me", &export(&right), None, "password authentication failed").await;
        fleet.env.push(("WARDKEEP_STORE_PASSWORD_FILE", fleet.site.path("password")));
        fleet.fails("me", &export(&wrong), None, "invalid peer certificate").await;
        fleet.fails("me", &export("sslmode=disable"), None, "no encryption").await;
        fleet.ok("me", &export("sslmode=require")).await;
        // This user owns the schema, and nothing else.
        fleet.env.push(("WARDKEEP_STORE", format!("postgres://ana@localhost:{port}/fleet?{right}")));
        fleet.supervisor(0, "leads").await;
    })
    .await;
}
