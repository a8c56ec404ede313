//! Connection URLs and set-ups of TLS, with psql and with wardkeep. Run it with `--nocapture` to see both answers.
#![allow(clippy::print_stdout)]

use std::fs;

use tokio::process::Command;
use wardkeep_kit::{Postgres, installed, shell};

use super::Fleet;
use crate::binary::{wardkeep, within};

/// As in "Creating Certificates" in PostgreSQL's manual. `v1` and `chained` have no extensions.
const CERTIFICATES: &str = r#"
    key='-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    echo basicConstraints=critical,CA:TRUE >ca.ext
    echo subjectAltName=DNS:db.example,IP:127.0.0.1 >san.ext
    sign() { name=$1 subject=$2 by=$3; shift 3
        openssl req -new $key -keyout $name.key -subj /CN=$subject |
            openssl x509 -req -CA $by.crt -CAkey $by.key -out $name.crt "$@"; }
    openssl req -x509 -nodes -newkey rsa:2048 -keyout self.key -out self.crt -subj /CN=localhost
    openssl req -x509 $key -keyout root.key -out root.crt -subj /CN=root
    openssl req -x509 $key -keyout forged.key -out forged.crt -subj /CN=root
    sign v1 localhost root
    sign v3 localhost root -extfile san.ext
    sign expired localhost root -days -1
    sign middle middle root -extfile ca.ext
    sign chained localhost middle && cat middle.crt >>chained.crt
    sign usurper localhost v1 && cat v1.crt >>usurper.crt
    echo basicConstraints=CA:FALSE >leaf.ext
    { cat ca.ext; echo 'nameConstraints=permitted;DNS:team.example'; } >team.ext
    { cat ca.ext; echo extendedKeyUsage=clientAuth; } >clients.ext
    sign team team root -extfile team.ext
    sign outsider db.example team -extfile leaf.ext && cat team.crt >>outsider.crt
    sign clients clients root -extfile clients.ext
    sign misused localhost clients && cat clients.crt >>misused.crt
    openssl req -new $key -keyout pinned.key -subj /CN=pinned -out pinned.csr
    openssl x509 -req -in pinned.csr -signkey pinned.key -extfile leaf.ext -out pinned.crt
    sign by_pinned localhost pinned
    sign client by_certificate root
    echo 'localhost:*:*:by_password:p@ss' >pgpass
    chmod 600 *.key pgpass"#;

const RULES: &str = "local all all trust
    hostssl all by_certificate all cert
    host all by_password all scram-sha-256
    hostnossl all plain all trust
    host all wardkeep all trust";

/// The server's certificate, the URL after `postgres://` without its port, whether psql connects, and what we say if we
/// do not.
const CASES: [(&str, &str, bool, &str); 28] = [
    ("v1", "wardkeep@localhost/fleet", true, ""),
    ("v1", "wardkeep@localhost/fleet?sslmode=require&gssencmode=disable&connect_timeout=5", true, ""),
    ("v1", "wardkeep@localhost/fleet?sslmode=verify-full&sslrootcert=root.crt", true, ""),
    ("v1", "wardkeep@127.0.0.1/fleet?sslmode=verify-ca&sslrootcert=root.crt", true, ""),
    ("v1", "wardkeep@127.0.0.1/fleet?sslmode=verify-full&sslrootcert=root.crt", false, "not for 127.0.0.1"),
    ("v1", "wardkeep@localhost/fleet?sslmode=require&sslrootcert=forged.crt", false, "is not signed by"),
    ("v1", "by_certificate@localhost/fleet?sslcert=client.crt&sslkey=client.key", true, ""),
    ("v1", "by_certificate@localhost/fleet", false, "requires a valid client certificate"),
    ("v1", "by_password:p%40ss@localhost/fleet?channel_binding=require", true, ""),
    ("v1", "by_password@localhost/fleet?passfile=pgpass", true, ""),
    ("v1", "plain@localhost/fleet", true, ""),
    ("v1", "/fleet?host=127.0.0.2,127.0.0.1&user=wardkeep", true, ""),
    ("v1", "wardkeep@/fleet?host=SOCKETS", true, ""),
    ("v1", "wardkeep@localhost/fleet?sslcrl=none.crl", true, "\"sslcrl\" is not supported"),
    ("v3", "wardkeep@127.0.0.1/fleet?sslmode=verify-full&sslrootcert=root.crt", true, ""),
    ("v3", "wardkeep@db.example/fleet?hostaddr=127.0.0.1&sslmode=verify-full&sslrootcert=root.crt", true, ""),
    ("v3", "wardkeep@localhost/fleet?sslmode=verify-full&sslrootcert=root.crt", false, "not for localhost"),
    ("v3", "wardkeep@localhost/fleet?sslmode=verify-ca&sslrootcert=forged.crt", false, "certificate"),
    ("v3", "wardkeep@127.0.0.1/fleet?sslrootcert=system&sslmode=verify-full", true, ""),
    ("self", "wardkeep@localhost/fleet?sslmode=verify-full&sslrootcert=self.crt", true, ""),
    ("self", "wardkeep@localhost/fleet?sslmode=verify-ca&sslrootcert=root.crt", false, "certificate"),
    ("chained", "wardkeep@localhost/fleet?sslmode=verify-full&sslrootcert=root.crt", true, ""),
    ("usurper", "wardkeep@localhost/fleet?sslmode=verify-ca&sslrootcert=root.crt", false, "is not signed by"),
    (
        "outsider",
        "wardkeep@db.example/fleet?hostaddr=127.0.0.1&sslmode=verify-full&sslrootcert=root.crt",
        false,
        "not for db",
    ),
    ("misused", "wardkeep@localhost/fleet?sslmode=verify-ca&sslrootcert=root.crt", false, "is not signed by"),
    (
        "by_pinned",
        "wardkeep@localhost/fleet?sslmode=verify-ca&sslrootcert=pinned.crt",
        false,
        "in sslrootcert=pinned.crt",
    ),
    ("expired", "wardkeep@localhost/fleet?sslmode=verify-ca&sslrootcert=root.crt", false, "has expired"),
    ("expired", "wardkeep@localhost/fleet?sslmode=require", true, ""),
];

#[tokio::test]
async fn we_connect_where_psql_does_or_say_what_is_not_supported() {
    let Some(mut fleet) = Fleet::new().filter(|_| installed("openssl")) else { return };
    within(async {
        let (dir, data, mut current) = (fleet.site.dir.path().to_owned(), fleet.postgres.data(), "");
        shell(&dir, CERTIFICATES);
        fs::write(data.join("pg_hba.conf"), RULES).unwrap();
        for role in ["by_certificate", "plain", "by_password PASSWORD 'p@ss'"] {
            fleet.postgres.sql(&format!("CREATE ROLE {role} LOGIN SUPERUSER"));
        }
        let sockets = data.to_str().unwrap();
        let psql = Postgres::programs().unwrap().join("psql");
        let version = fs::read_to_string(data.join("PG_VERSION")).unwrap();
        for (number, (certificate, url, psql_connects, says)) in CASES.into_iter().enumerate() {
            if std::mem::replace(&mut current, certificate) != certificate {
                fleet.postgres.crash();
                for (from, to) in [(certificate, "server.crt"), (certificate, "server.key"), ("root", "root.crt")] {
                    fs::copy(dir.join(from).with_extension(&to[to.len() - 3..]), data.join(to)).unwrap();
                    Postgres::hand_over(&data.join(to));
                }
                // TLS 1.2 signs its handshake in another way.
                let newest = if number % 2 == 0 { "TLSv1.3" } else { "TLSv1.2" };
                let settings = format!(
                    "ssl = on\nssl_ca_file = 'root.crt'\nssl_max_protocol_version = '{newest}'\nunix_socket_directories = '{sockets}'"
                );
                fs::write(data.join("postgresql.auto.conf"), settings).unwrap();
                fleet.postgres.resume();
            }
            let full = format!("postgres://{}", url.replace("SOCKETS", sockets));
            let run = async |command: &mut Command| {
                command.current_dir(&dir).env("HOME", &dir).env("SSL_CERT_FILE", "root.crt");
                let ran = command.env("PGPORT", fleet.postgres.address.port().to_string()).output().await.unwrap();
                (ran.status.success(), String::from_utf8(ran.stderr).unwrap())
            };
            let theirs = run(Command::new(&psql).args(["-Xwc", "SELECT 1", &full])).await;
            let ours = run(wardkeep().args(["store", "export", "--store", &full])).await;
            println!("{certificate} {url}\n  psql: {theirs:?}\n  ours: {ours:?}");
            let is_too_old = url.contains("=system") && version.trim() < "16";
            assert_eq!(theirs.0, psql_connects && !is_too_old, "{url}");
            assert!(ours.0 == says.is_empty() && ours.1.contains(says) && (ours.0 || ours.1.lines().count() == 1), "{url}");
        }
    })
    .await;
}
