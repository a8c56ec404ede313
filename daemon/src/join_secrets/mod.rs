//! Keeps a valid token in each Kubernetes Secret from which pods join (`--join-secret`).
//!
//! The leader compares each Secret with the authority, again and again. So it also replaces a token that was revoked,
//! or that a rotation has ended.
//!
//! With that token, a pod replaces an earlier one of its name (`tls/src/authority/state.rs`).
//! `daemon/src/fleet/ephemeral.rs` forgets a pod that is gone (decision 17).

mod kubernetes;

use std::{
    str::FromStr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};
use wardkeep_proto::identity::Role;
use wardkeep_tls::{
    Token,
    authority::{Authority, Grant},
};

use crate::{
    certificates::{Certificates, SecretFailures},
    error::NAME,
    fleet::messages::FleetMessage,
};

/// A token is replaced after half of this, so pods can join although the cluster's API was away for a weekend.
const TOKEN_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// Short, because pods wait for the first token. Each look is one request for each Secret.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Failures that last longer are a problem. Shorter ones are a notice, because the token in the Secret is still valid.
const PATIENCE: Duration = Duration::from_hours(1);

/// A Secret, and the role of the pods that join with its token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinSecret {
    role: Role,
    namespace: String,
    name: String,
}

impl FromStr for JoinSecret {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "write ROLE=NAMESPACE/NAME, such as node=shop/wardkeep-node".to_owned();
        let (role, place) = text.split_once('=').ok_or_else(wrong)?;
        let (namespace, name) = place.split_once('/').ok_or_else(wrong)?;
        if !is_object_name(namespace) || !is_object_name(name) {
            return Err(wrong());
        }
        match role.parse() {
            Ok(Role::Supervisor) | Err(_) => {
                Err("the role must be node, client, proxy, operator or viewer".to_owned())
            }
            Ok(role) => Ok(Self { role, namespace: namespace.to_owned(), name: name.to_owned() }),
        }
    }
}

/// Such a name is safe in the path of a request.
fn is_object_name(text: &str) -> bool {
    let is_letter_or_digit = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    text.starts_with(is_letter_or_digit)
        && text.chars().all(|it| is_letter_or_digit(it) || it == '-' || it == '.')
}

/// Whether pods of this role can join with the token for a long time yet.
fn is_fresh(token: &Token, role: Role, authority: &Authority, now: SystemTime) -> bool {
    let grant = authority.ephemeral_grant(token, now + TOKEN_LIFETIME / 2);
    grant.is_some_and(|grant| grant.role == role.name() && grant.name.is_none())
}

/// See the [module](self). There is a `fleet` while this supervisor leads.
pub(crate) async fn keep_filled(
    secrets: Vec<JoinSecret>,
    certificates: Arc<Certificates>,
    mut fleet: watch::Receiver<Option<mpsc::Sender<FleetMessage>>>,
) -> ! {
    let mut created = vec![None; secrets.len()];
    let mut failing_since = None;
    while !secrets.is_empty() && fleet.wait_for(Option::is_some).await.is_ok() {
        let mut failures = Vec::new();
        for (secret, created) in secrets.iter().zip(&mut created) {
            if let Err(why) = fill(secret, created, &certificates).await {
                let JoinSecret { namespace, name, .. } = secret;
                let failure =
                    format!("cannot keep a token for new pods in the Secret {namespace}/{name}: {why}");
                if !certificates.secret_failures.borrow().texts.contains(&failure) {
                    tracing::warn!("{failure}");
                }
                failures.push(failure);
            }
        }
        if failures.is_empty() {
            failing_since = None;
        }
        let are_problems =
            !failures.is_empty() && failing_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE;
        certificates.secret_failures.send_replace(SecretFailures { texts: failures, are_problems });
        sleep(LOOK_INTERVAL).await;
    }
    std::future::pending().await
}

/// `created` is the last token that was made for this Secret. It is used again, so that writes that keep failing do not
/// fill the authority with tokens.
async fn fill(
    secret: &JoinSecret,
    created: &mut Option<Token>,
    certificates: &Arc<Certificates>,
) -> Result<(), String> {
    let Some(authority) = certificates.authority.borrow().clone() else { return Ok(()) };
    let (role, now) = (secret.role, SystemTime::now());
    let is_usable = |token: &Token| is_fresh(token, role, &authority, now);
    let stored = kubernetes::read_token(&secret.namespace, &secret.name).await?;
    if stored.parse().is_ok_and(|token| is_usable(&token)) {
        return Ok(());
    }
    let token = match created.take().filter(is_usable) {
        Some(token) => token,
        None => {
            let grant = Grant {
                role: role.name().to_owned(),
                name: None,
                until: now + TOKEN_LIFETIME,
                reusable: true,
            };
            let this = certificates.clone();
            let new = certificates.with_file(move |file| {
                let token = file.change(now, |authority| authority.ephemeral_token(grant, NAME))?;
                // A pod may use it at once.
                this.read().map(|_| token)
            });
            new.await.map_err(|why| why.to_string())?
        }
    };
    kubernetes::write_token(&secret.namespace, &secret.name, &created.insert(token).to_string()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_named_with_its_role_and_namespace() {
        let secret = JoinSecret { role: Role::Node, namespace: "shop".into(), name: "wardkeep-node".into() };
        assert_eq!("node=shop/wardkeep-node".parse(), Ok(secret));
        for wrong in [
            "shop/a",
            "node=a",
            "node=/a",
            "node=a/..",
            "node=a/b/c",
            "node=a/b?c",
            "supervisor=a/b",
            "x=a/b",
        ] {
            assert!(wrong.parse::<JoinSecret>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_token_is_replaced_after_half_of_its_time_and_after_a_rotation() {
        let now = SystemTime::now();
        let mut authority = Authority::new("sup", TOKEN_LIFETIME, now).unwrap();
        let grant = Grant { role: "node".into(), name: None, until: now + TOKEN_LIFETIME, reusable: true };
        let token = authority.ephemeral_token(grant, NAME).unwrap();
        assert!(is_fresh(&token, Role::Node, &authority, now + TOKEN_LIFETIME / 3));
        assert!(!is_fresh(&token, Role::Node, &authority, now + TOKEN_LIFETIME / 2));
        assert!(!is_fresh(&token, Role::Client, &authority, now));
        authority.rotate("eve", now).unwrap();
        assert!(!is_fresh(&token, Role::Node, &authority, now));
    }
}
