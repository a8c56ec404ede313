//! Who may call what at a server with TLS. What is not in [`TABLE`] is denied.

use http::{Extensions, Request};
use tonic::{Status, transport::server::TcpConnectInfo};
use wardkeep_proto::{
    Error, Kind,
    error::Code,
    identity::{
        Identity,
        Role::{self, Client, Node, Operator, Proxy, Supervisor, Viewer},
    },
    tls::Caller,
};

use crate::error_buffer::ErrorBuffer;

/// The domain of errors for denied calls.
pub const DOMAIN: &str = "wardkeep.access";

/// Who may call a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowed {
    /// Also callers without a certificate.
    Anyone,
    /// Callers with one of these roles.
    Roles(&'static [Role]),
}

const ALL: Allowed = Allowed::Roles(&Role::ALL);
const NODES: Allowed = Allowed::Roles(&[Node]);
const CALL: Allowed = Allowed::Roles(&[Supervisor, Node, Client, Operator]);
const LOOK: Allowed = Allowed::Roles(&[Supervisor, Operator, Viewer]);
/// Those who may change things.
pub const CHANGE: Allowed = Allowed::Roles(&[Supervisor, Operator]);

/// The row for methods of wards that have no rule of their own. Like [`HTTP_PORT`], it has spaces, so no request has it as
/// its path.
pub const WARDS: &str = "methods of wards without `allow`";

/// The row for the supervisor's HTTP port.
pub const HTTP_PORT: &str = "the HTTP port";

/// Who may call each method. A test compares `docs/reference/permissions.md` with it.
pub const TABLE: &[(&str, Allowed)] = &[
    (WARDS, CHANGE),
    (HTTP_PORT, LOOK),
    ("/grpc.health.v1.Health/Check", Allowed::Anyone),
    ("/grpc.health.v1.Health/List", ALL),
    ("/grpc.health.v1.Health/Watch", ALL),
    ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", ALL),
    ("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", ALL),
    ("/wardkeep.v1.Certificates/Join", Allowed::Anyone),
    ("/wardkeep.v1.Certificates/Renew", ALL),
    ("/wardkeep.v1.Directory/Watch", ALL),
    ("/wardkeep.v1.Jobs/AddJobs", CALL),
    ("/wardkeep.v1.Jobs/CancelJob", CALL),
    ("/wardkeep.v1.Jobs/GetJob", CALL),
    ("/wardkeep.v1.Jobs/RetryJob", CALL),
    ("/wardkeep.v1.Jobs/ListJobs", LOOK),
    ("/wardkeep.v1.Jobs/ChangeQueue", CHANGE),
    ("/wardkeep.v1.BulkJobs/ChangeJobs", CHANGE),
    ("/wardkeep.v1.Deploys/StartDeploy", CHANGE),
    ("/wardkeep.v1.DeployReviews/ReviewDeploy", CHANGE),
    ("/wardkeep.v1.Offers/GetOffers", ALL),
    ("/wardkeep.v1.Operator/GetError", LOOK),
    ("/wardkeep.v1.Operator/GetFleet", LOOK),
    ("/wardkeep.v1.Operator/GetTrends", LOOK),
    ("/wardkeep.v1.Operator/ListAttempts", LOOK),
    ("/wardkeep.v1.Operator/ListErrors", LOOK),
    ("/wardkeep.v1.Operator/PollFleet", LOOK),
    ("/wardkeep.v1.Operator/WatchEvents", LOOK),
    ("/wardkeep.v1.Operator/WatchOutput", LOOK),
    ("/wardkeep.v1.Operator/ApplyConfig", CHANGE),
    ("/wardkeep.v1.Operator/DrainNode", CHANGE),
    ("/wardkeep.v1.Operator/ForgetNode", CHANGE),
    ("/wardkeep.v1.Operator/RestartNode", CHANGE),
    ("/wardkeep.v1.Upgrades/UpgradeNode", CHANGE),
    ("/wardkeep.v1.Operator/RestartWard", CHANGE),
    ("/wardkeep.v1.Operator/StartGroup", CHANGE),
    ("/wardkeep.v1.Operator/StartWard", CHANGE),
    ("/wardkeep.v1.Operator/StopWard", CHANGE),
    ("/wardkeep.v1.Operator/UnblockWard", CHANGE),
    ("/wardkeep.v1.Operator/UndrainNode", CHANGE),
    ("/wardkeep.v1.Operator/RecordErrors", Allowed::Roles(&[Supervisor, Node, Client, Operator, Proxy])),
    ("/wardkeep.v1.Replica/Withdraw", Allowed::Roles(&[Supervisor, Node, Client, Operator, Proxy])),
    ("/wardkeep.v1.Requests/AnswerQueries", Allowed::Roles(&[Supervisor, Node, Client, Operator, Proxy])),
    ("/wardkeep.v1.Requests/ListRequests", LOOK),
    ("/wardkeep.v1.Stewardship/Attend", NODES),
    ("/wardkeep.v1.Stewardship/ClaimName", NODES),
];

impl Allowed {
    /// Looks up a row of the table.
    pub fn of(row: &str) -> Self {
        TABLE.iter().find(|(name, _)| *name == row).map_or(Self::Roles(&[]), |(_, allowed)| *allowed)
    }

    /// Whether it includes this role. `None` is a caller without a certificate.
    pub fn includes(self, role: Option<Role>) -> bool {
        match self {
            Self::Anyone => true,
            Self::Roles(roles) => role.is_some_and(|role| roles.contains(&role)),
        }
    }

    /// Checks who makes a request.
    ///
    /// # Errors
    /// Fails if the caller is not included.
    pub fn check<B>(self, caller: &Caller, request: &Request<B>) -> Result<(), Denied> {
        let (Self::Roles(roles), path) = (self, request.uri().path()) else { return Ok(()) };
        match caller {
            Caller::Unknown(why) => Err(Denied::unknown(request.extensions(), path, why)),
            Caller::Known { identity, .. } if roles.contains(&identity.role()) => Ok(()),
            Caller::Known { identity, .. } if identity.is_up() && roles.contains(&Viewer) => Ok(()),
            Caller::Known { identity, .. } if roles.is_empty() => {
                Err(Denied::known(identity, path, "there is no such method"))
            }
            Caller::Known { identity, .. } => {
                let roles: Vec<_> = roles
                    .iter()
                    .filter(|role| **role != Supervisor || roles.len() == 1)
                    .map(|role| role.name())
                    .collect();
                Err(Denied::known(identity, path, &format!("that needs the role {}", roles.join(" or "))))
            }
        }
    }
}

/// Names the caller of a request by its address.
pub(crate) fn stranger(request: &Extensions) -> String {
    let address = request.get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
    address.map_or_else(|| "the caller".to_owned(), |it| format!("the caller at {}", it.ip().to_canonical()))
}

/// A call that its caller may not make.
#[derive(Debug, thiserror::Error)]
#[error("{who} may not call {method}: {why}")]
pub struct Denied {
    who: String,
    method: String,
    why: String,
    is_known: bool,
    /// The caller gets only the reason and the error ID. Set for unknown callers.
    pub hides_details: bool,
}

impl Denied {
    fn new(who: String, path: &str, why: &str, is_known: bool) -> Self {
        // A part of both texts comes from the caller.
        Self {
            who,
            method: format!("{:.120}", if path == "/" { path } else { path.trim_start_matches('/') }),
            why: format!("{why:.300}"),
            is_known,
            hides_details: !is_known,
        }
    }

    /// The caller lacks the right: `PERMISSION_DENIED`.
    pub fn known(identity: &Identity, path: &str, why: &str) -> Self {
        Self::new(identity.to_string(), path, why, true)
    }

    /// The caller of the request with these extensions has not proved who it is: `UNAUTHENTICATED`.
    pub fn unknown(request: &Extensions, path: &str, why: &str) -> Self {
        Self::new(stranger(request), path, why, false)
    }

    /// Records the call as denied by the node or supervisor `here`.
    pub fn status(self, here: &str, errors: &ErrorBuffer) -> Status {
        let (who, hides_details) = (self.who.clone(), self.hides_details);
        let error = Error::from(self).at(here, "", 0);
        errors.write_limited(&who, &error);
        if hides_details { error.to_untrusted_status(here) } else { error.into() }
    }
}

impl Kind for Denied {
    fn domain(&self) -> &'static str {
        DOMAIN
    }

    fn reason(&self) -> &'static str {
        if self.is_known { "NOT_ALLOWED" } else { "UNKNOWN_CALLER" }
    }

    fn code(&self) -> Code {
        if self.is_known { Code::PermissionDenied } else { Code::Unauthenticated }
    }

    fn user_message(&self) -> String {
        self.to_string()
    }
}
