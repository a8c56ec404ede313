//! Certificates, tokens and handshakes that are wrong. Both sides say why, and others are served meanwhile.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, SystemTime},
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tonic::codec::CompressionEncoding;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use super::support::Fleet;
use crate::binary::within;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> Issuer {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Issuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn set_mode(file: &str, mode: u32) {
    fs::set_permissions(file, fs::Permissions::from_mode(mode)).unwrap();
}

/// Gives a machine a certificate that is valid for two days, and began `age` days ago.
fn give(fleet: &Fleet, machine: &str, id: &str, age: i32, [issuer, trusted]: [&Issuer; 2]) {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params.subject_alt_names.push(SanType::URI(format!("spiffe://{id}").try_into().unwrap()));
    let from = SystemTime::from(chrono::Utc::now() - chrono::TimeDelta::days(age.into()));
    (params.not_before, params.not_after) = (from.into(), (from + Duration::from_secs(2 * 86_400)).into());
    fs::create_dir_all(fleet.site.path(machine)).unwrap();
    for (file, text) in [
        ("tls.crt", params.signed_by(&key, issuer).unwrap().pem()),
        ("ca.crt", trusted.pem()),
        ("tls.key", key.serialize_pem()),
    ] {
        fleet.site.write(&format!("{machine}/{file}"), &text);
    }
    set_mode(&fleet.site.path(&format!("{machine}/tls.key")), 0o600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_say_what_is_wrong_with_a_certificate() {
    within(async {
        let (mut fleet, ours, other) = (Fleet::new(""), &authority("ours"), &authority("other"));
        give(&fleet, "sup", "a/role/supervisor/s", 1, [ours, ours]);
        fleet.start().await;
        let status = format!("status --supervisor {}", fleet.uri());
        for (id, age, authorities, exit, client_says, server_says) in [
            ("a/role/viewer/v", 3, [ours, ours], 7, "expired at", "expired at"),
            ("a/role/viewer/v", -1, [ours, ours], 7, "not valid before", "not valid before"),
            ("a/role/viewer/v", 1, [other, ours], 7, "unknown authority", "unknown authority"),
            ("a/role/viewer/v", 1, [other, other], 5, "unknown authority", "does not trust our authority"),
            ("b/role/viewer/v", 1, [ours, ours], 5, "for the domain a", "has refused our certificate"),
            (
                "a/role/client/c",
                1,
                [ours, ours],
                7,
                "needs the role operator or viewer",
                "client/c may not call",
            ),
        ] {
            give(&fleet, "bad", id, age, authorities);
            fleet.fails("bad", &status, exit, client_says).await;
            fleet.logs(server_says).await;
        }
        give(&fleet, "good", "a/role/viewer/v", 1, [ours, ours]);
        fleet.ok("good", &status).await;
        // As with SPIRE, the key changes while a connection is open.
        let connection = fleet.channel("good");
        fleet.credentials("good").renew(&connection).await.unwrap();
        give(&fleet, "good", "a/role/viewer/v", 1, [ours, ours]);
        fleet.credentials("good").renew(&connection).await.unwrap();
        set_mode(&fleet.site.path("good/tls.key"), 0o644);
        fleet.fails("good", &status, 2, "chmod 600").await;
        fleet.fails("none", &status, 2, "get one with `wardkeep join`").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handshakes_that_never_come_or_are_huge_hold_up_nobody() {
    within(async {
        let fleet = Fleet::init("30d", "").await;
        let mut silent = TcpStream::connect(&fleet.site.address).await.unwrap();
        let mut huge = TcpStream::connect(&fleet.site.address).await.unwrap();
        // A record that begins a handshake message of 1 MiB.
        huge.write_all(&[22, 3, 1, 0, 4, 1, 16, 0, 0]).await.unwrap();
        fleet.join("viewer", "v").await;
        fleet.ok("v", "status").await;
        // Anyone may check the health, so a small request must not unpack to a large one.
        let mut health = HealthClient::new(fleet.channel("v")).send_compressed(CompressionEncoding::Gzip);
        let refused = health.check(HealthCheckRequest { service: "a".repeat(1 << 20) }).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        fleet.logs("more than 64 KiB").await;
        fleet.logs("no TLS handshake within").await;
        assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
        fleet
            .site
            .write("v/tls.crt", &fs::read_to_string(fleet.site.path("v/tls.crt")).unwrap().repeat(1_000));
        fleet.fails("v", "status", 2, "use a shorter certificate chain").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_works_once_and_only_at_its_own_supervisor() {
    within(async {
        let mut fleet = Fleet::new("");
        fleet.start().await;
        let init = format!("tls init --name {} -o name", fleet.site.address);
        let join = format!("join {} --name n", fleet.ok("sup", &init).await);
        fleet.fails("n", &join, 5, "it does not use TLS").await;
        fleet.logs("this server has no certificate").await;
        fleet.supervisor.take().unwrap().killed().await;
        fleet.fails("n", &join, 5, "start or restart").await;
        fleet.start().await;
        fleet
            .fails("n", &format!("join {} --name n", fleet.ok("other", &init).await), 5, "unknown authority")
            .await;
        fleet.fails("sup", &join, 2, "it has the supervisor's authority").await;
        fleet.ok("n", &join).await;
        fleet.fails("n", &join, 7, "its token is used up").await;
        fleet.ok("n", "tls status").await;
    })
    .await;
}
