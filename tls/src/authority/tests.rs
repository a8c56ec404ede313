use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{PublicKeyData as _, SigningKey as _};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject as _};
use wardkeep_proto::v1::{CertificateFiles, JoinRequest};

use super::{Authority, AuthorityFile, Grant};
use crate::{
    Credentials, Details,
    certificate::{new_key, trust_hash},
    verify::Trust,
};

const DAY: Duration = Duration::from_secs(86_400);

fn day(number: u32) -> SystemTime {
    UNIX_EPOCH + DAY * (19_000 + number)
}

fn authority() -> Authority {
    Authority::new("sup.example.com", DAY * 30, day(1)).unwrap()
}

fn secret(authority: &mut Authority, name: Option<&str>, reusable: bool) -> String {
    let grant = Grant { role: "node".into(), name: name.map(Into::into), until: day(2), reusable };
    authority.token(grant, "eve").unwrap().secret
}

fn request(secret: &str, name: &str) -> JoinRequest {
    let key = new_key().unwrap();
    let (public_key, signature) = (key.der_bytes().to_vec(), key.sign(secret.as_bytes()).unwrap());
    JoinRequest { secret: secret.into(), name: name.into(), public_key, signature, ..Default::default() }
}

fn join(authority: &mut Authority, request: &JoinRequest) -> Result<CertificateFiles, String> {
    authority.join(request, [10, 0, 0, 2].into(), day(1)).map_err(|why| why.to_string())
}

fn member(authority: &mut Authority, name: &str) -> CertificateFiles {
    let secret = secret(authority, Some(name), false);
    join(authority, &request(&secret, name)).unwrap()
}

fn details(files: &CertificateFiles) -> Details {
    Details::of_pem(&files.certificate).unwrap()
}

fn renew(authority: &Authority, files: &CertificateFiles, now: SystemTime) -> Option<CertificateFiles> {
    authority.renew(&details(files), &trust_hash(&files.authorities, &files.revoked), now).unwrap()
}

/// What a server says about a client: its identity, or why it is refused.
fn verdict(server: &CertificateFiles, client: &CertificateFiles, now: SystemTime) -> String {
    let parse =
        |text: &str| CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap).collect::<Vec<_>>();
    let trust = Trust::new(&parse(&server.authorities), Some("sup.example.com"), &server.revoked).unwrap();
    let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap());
    trust
        .client(&parse(&client.certificate), now)
        .map_or_else(|why| why, |(identity, _)| identity.to_string())
}

#[test]
fn a_token_is_good_for_one_machine_or_for_a_time() {
    let mut authority = authority();
    let [once, often] = [false, true].map(|reusable| secret(&mut authority, None, reusable));
    assert!(!serde_json::to_string(&authority).unwrap().contains(&once));
    assert!(join(&mut authority, &request(&once, "a b")).unwrap_err().contains("use a-b"));
    let tries = [(&once, "a"), (&once, "b"), (&often, "c"), (&often, "d")];
    assert_eq!(
        tries.map(|(secret, name)| join(&mut authority, &request(secret, name)).is_ok()),
        [true, false, true, true]
    );
    assert!(authority.grant(&often, day(2)).is_err());
    let id = authority.tokens(day(1)).next().unwrap().0.to_owned();
    authority.revoke(&id, "eve").unwrap();
    assert!(authority.grant(&often, day(1)).is_err());
}

#[test]
fn a_machine_cannot_take_what_belongs_to_another() {
    let mut authority = authority();
    let (first, any) = (member(&mut authority, "a"), secret(&mut authority, None, true));
    let named = secret(&mut authority, Some("c"), false);
    for (request, why) in [
        (
            JoinRequest { public_key: request(&any, "supervisor").public_key, ..request(&any, "b") },
            "must sign",
        ),
        (request(&any, "a"), "has joined already"),
        (request(&named, "a"), "only for --name c"),
        (
            JoinRequest { hosts: vec!["SUP.example.com.".into()], ..request(&any, "b") },
            "host of the supervisor",
        ),
        (JoinRequest { hosts: vec!["*.example.com".into()], ..request(&any, "b") }, "not a host name"),
        (JoinRequest { public_key: details(&first).public_key, ..request(&any, "b") }, "must be a new one"),
    ] {
        assert!(join(&mut authority, &request).unwrap_err().contains(why), "{why}");
    }
    let second = member(&mut authority, "a");
    assert!(verdict(&second, &first, day(1)).contains("was revoked"));
    assert!(authority.renew(&details(&first), &[], day(20)).is_err());
}

#[test]
fn a_certificate_lasts_thirty_days_and_is_renewed_after_ten() {
    let mut authority = authority();
    let first = member(&mut authority, "a");
    assert!(verdict(&first, &first, day(0)).contains("is not valid before"));
    assert_eq!(verdict(&first, &first, day(31)), "node/a");
    assert!(verdict(&first, &first, day(32)).contains("expired at"));
    assert!(authority.renew(&details(&first), &[], day(32)).is_err());
    // The clock jumps, and comes back.
    authority.trim(day(1_000));
    assert_eq!(renew(&authority, &first, day(10)), None);
    assert_eq!(verdict(&first, &renew(&authority, &first, day(11)).unwrap(), day(41)), "node/a");
}

#[test]
fn during_a_rotation_old_and_new_machines_trust_each_other() {
    let mut authority = authority();
    let [a, b] = ["a", "b"].map(|name| member(&mut authority, name));
    authority.rotate("eve", day(2)).unwrap();
    let new = renew(&authority, &a, day(2)).unwrap();
    assert_eq!([verdict(&b, &new, day(2)), verdict(&new, &b, day(2))], ["node/a", "node/b"]);
    assert_eq!(authority.not_rotated(day(2)).unwrap(), ["node/a", "node/b"], "it may not have arrived");
    authority.note_used(&details(&new), day(2));
    assert_eq!(authority.not_rotated(day(2)).unwrap(), ["node/b"]);
    authority.finish_rotation("eve");
    let last = renew(&authority, &new, day(2)).unwrap();
    assert_eq!(verdict(&last, &new, day(2)), "node/a");
    assert!(verdict(&last, &a, day(2)).contains("unknown authority"));
}

#[test]
fn a_supervisor_gets_a_valid_certificate_from_an_old_backup_of_one_file() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (original, restored) = (AuthorityFile::of(old.path()), AuthorityFile::of(new.path()));
    original.create(&authority(), day(1)).unwrap();
    assert!(Credentials::open(old.path()).unwrap().check().is_err());
    std::fs::copy(original.path(), restored.path()).unwrap();
    for (file, dir) in [(original, old), (restored, new)] {
        file.change(SystemTime::now(), |_| Ok(())).unwrap();
        Credentials::open(dir.path()).unwrap().check().unwrap();
    }
}

#[test]
fn the_name_of_a_supervisor_is_a_host_with_an_optional_port() {
    let address = |name| Authority::new(name, DAY, day(1)).ok().map(|it| it.address().to_owned());
    assert_eq!(address("Sup").unwrap(), "sup:7400");
    assert_eq!(address("[fd00::1]:9").unwrap(), "[fd00::1]:9");
    for bad in ["", "a b", "https://sup", "sup:x", "sup:99999", "sup/path", "me@sup", "fd00::1"] {
        assert_eq!(address(bad), None, "{bad}");
    }
}

fn ephemeral_secret(authority: &mut Authority) -> String {
    let grant = Grant { role: "node".into(), name: None, until: day(100), reusable: true };
    authority.ephemeral_token(grant, "eve").unwrap().secret
}

#[test]
fn a_pod_replaces_an_earlier_pod_of_its_name_but_no_machine() {
    let mut authority = authority();
    let (pods, machines) = (ephemeral_secret(&mut authority), secret(&mut authority, None, true));
    member(&mut authority, "machine");
    let first = join(&mut authority, &request(&pods, "web-0")).unwrap();
    let second = join(&mut authority, &request(&pods, "web-0")).unwrap();
    assert_eq!(verdict(&second, &second, day(1)), "node/web-0");
    assert!(verdict(&second, &first, day(1)).contains("revoked"));
    assert!(join(&mut authority, &request(&pods, "machine")).unwrap_err().contains("has joined already"));
    assert!(join(&mut authority, &request(&machines, "web-0")).unwrap_err().contains("has joined already"));

    // A machine that takes the name is protected like any other.
    member(&mut authority, "web-0");
    assert!(join(&mut authority, &request(&pods, "web-0")).unwrap_err().contains("has joined already"));
}

#[test]
fn pods_whose_certificates_have_expired_are_forgotten_and_machines_are_not() {
    let mut authority = authority();
    let pods = ephemeral_secret(&mut authority);
    member(&mut authority, "machine");
    join(&mut authority, &request(&pods, "old")).unwrap();
    let old = join(&mut authority, &request(&pods, "old")).unwrap();
    assert_eq!((details(&old).until, old.revoked.lines().count()), (day(4), 1));
    assert_eq!(details(&renew(&authority, &old, day(3)).unwrap()).until, day(6));
    let mut authority: Authority = serde_json::from_str(&serde_json::to_string(&authority).unwrap()).unwrap();
    let new = authority.join(&request(&pods, "new"), [10, 0, 0, 3].into(), day(40)).unwrap();
    assert_eq!(new.revoked, "");
    let names: Vec<_> = authority.members(day(40)).map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["node/machine", "node/new"]);
}

fn secret_for_up(authority: &mut Authority) -> String {
    let grant = Grant { role: "node".into(), name: None, until: day(2), reusable: false };
    let token = authority.token(grant, "eve").unwrap();
    authority.give_to_up(&token);
    token.secret
}

fn is_up(files: &CertificateFiles) -> bool {
    details(files).identity.unwrap().is_up()
}

#[test]
fn only_a_token_for_up_gives_its_rights_and_a_renewal_keeps_them() {
    let mut authority = authority();
    let (plain, for_up) = (secret(&mut authority, None, false), secret_for_up(&mut authority));
    let as_up = |secret: &str, name: &str| JoinRequest { up: true, ..request(secret, name) };
    assert!(join(&mut authority, &as_up(&plain, "a")).unwrap_err().contains("tls token --up"));
    assert!(join(&mut authority, &request(&for_up, "b")).unwrap_err().contains("up --join"));

    let node = join(&mut authority, &request(&plain, "a")).unwrap();
    let up = join(&mut authority, &as_up(&for_up, "b")).unwrap();
    authority.trim(day(3));
    assert!(!is_up(&node) && !is_up(&renew(&authority, &node, day(20)).unwrap()));
    assert!(is_up(&up) && is_up(&renew(&authority, &up, day(20)).unwrap()));
    assert_eq!(verdict(&node, &up, day(1)), "node/b");

    assert!(!is_up(&member(&mut authority, "b")), "the rights do not pass to the next holder of a name");
    assert!(!authority.is_up("node/b"));
}

#[test]
fn a_member_that_claims_the_rights_of_up_in_a_renewal_does_not_get_them() {
    let mut authority = authority();
    let mut claimed = details(&member(&mut authority, "a"));
    claimed.identity = claimed.identity.map(|it| it.with_up(true));
    assert!(!is_up(&authority.renew(&claimed, &[], day(20)).unwrap().unwrap()));
}

#[test]
fn the_node_of_an_earlier_up_gets_its_rights_at_once_and_keeps_its_key() {
    let mut authority = authority();
    let before = member(&mut authority, "main");
    authority.make_up(&details(&before));
    let after = renew(&authority, &before, day(1)).unwrap();
    assert!(is_up(&after) && after.revoked.is_empty());
    assert_eq!(renew(&authority, &after, day(1)), None);
}
