//! Replicated gRPC requests: a channel that works under any client that tonic generates.
//!
//! The channel sends a call to several members: at once, or to the next member when an answer is late. The
//! first *successful* reply wins. The other attempts are cancelled, and their handlers notice it. A quick
//! error never beats a slower success.
//!
//! ```no_run
//! use wardkeep_client::{Member, ReplicationPolicy, Replicated, ResponseExt as _};
//! use wardkeep_proto::v1::{GetFleetRequest, operator_client::OperatorClient};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let channel = Replicated::builder()
//!     .members([Member::new("a", "http://10.0.0.1:7500"), Member::new("b", "http://10.0.0.2:7500")])
//!     .descriptors(wardkeep_proto::FILE_DESCRIPTOR_SET)
//!     .policy(ReplicationPolicy::All(2))
//!     .build()?;
//! let mut client = OperatorClient::new(channel);
//! let reply = client.get_fleet(GetFleetRequest {}).await?;
//! println!("{:?}", reply.winner());
//! # Ok(())
//! # }
//! ```
//!
//! # Theory of operation
//!
//! * **Which calls are sent more than once.** Only those that may be repeated: methods whose descriptors say
//!   `NO_SIDE_EFFECTS` or `IDEMPOTENT`, and methods that you declare idempotent. Every other call is sent
//!   once, and its bodies are streamed in both directions. It moves on to another member only if the first
//!   one has certainly not begun the work.
//! * **When a reply wins.** A unary reply wins when its trailers say OK after exactly one complete message. A
//!   server-streaming reply wins with its headers, as in gRFC A6, unless they have an error.
//!   The stream is passed on as it arrives. If the method is not in the descriptors, the reply
//!   wins at its trailers, when a second message begins, or when it pauses between messages.
//! * **When an error wins.** A [fatal](ReplicatedBuilder::fatal_codes) error wins at once. An error about
//!   state (`NOT_FOUND` and similar codes) wins if all members that were asked agree on it. The error of a
//!   call that was sent once reaches the caller as the member gave it. Otherwise the call fails with one
//!   error of the domain `wardkeep.client`. It lists every attempt, and has the most specific of their codes.
//! * **How many members are asked, and when.** The [`ReplicationPolicy`] says so, per method, in code or as a
//!   [service config](ReplicatedBuilder::service_config) of gRFC A6.
//! * **Which members are asked.** Members that are ready and offer the service. If none is ready, all that
//!   offer it are tried: the directory may be out of date, and a member that takes no calls refuses at once.
//!   Of two candidates, the client takes the one that it expects to answer sooner, by its recent latency, its
//!   calls in flight and its reported load. A cancelled attempt counts as "at least this long", an error as
//!   very long. A member that fails three times in a row, or cannot be reached, is put on probation, and is
//!   then probed with one call at a time. A member that recovers gets its share of calls back gradually.
//!   Copies go to [different](Diversity) members of the same version. If a member cannot be reached or says
//!   `UNAVAILABLE`, another one is asked instead.
//! * **Overload.** [`HedgingLimits`] keeps the extra load small. The busier the members are, the fewer copies
//!   are sent.
//! * **Deadlines.** The deadline of a call is its `grpc-timeout`, or what is left of the request that you are
//!   serving, or the [default](ReplicatedBuilder::default_deadline) if you set one. The client keeps it with
//!   a timer of its own, and tells each member how much time is left. A call without a deadline may last
//!   forever.
//! * **Cancellation.** All attempts run inside the caller's future, so dropping it cancels them all. At
//!   wardkeep nodes they are withdrawn in band, and end in a task that the channel owns. At other servers
//!   their streams are reset. Connections are [set up](endpoint()) to survive any number of resets. A server
//!   that is not a wardkeep node may not tolerate that many, so there the attempts beyond a limit may finish
//!   for a moment.
//! * **What a reply tells you.** [`winner()`](ResponseExt::winner) and every attempt
//!   ([`attempts()`](ResponseExt::attempts)). A [`CallObserver`] sees every call. Each attempt is a span that
//!   follows OpenTelemetry's conventions for RPC.
//!
//! Errors reach callers as `tonic::Status` with details. `wardkeep_proto::Error::from_status` reads them.
//! [`WellFormedLayer`] gives you the same errors for a channel of your own.
#![forbid(unsafe_code)]

mod builder;
mod error;
mod error_reports;
mod jobs;
mod record_queries;
mod replicated;
mod roster;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
mod well_formed;

pub use wardkeep_balance::{
    AttemptPhase, Cost, LoserStats, MemberStats, StatsSnapshot,
    endpoint::Diversity,
    policy::{HedgeDelay, HedgingLimits, ReplicationPolicy, SentOnce},
};
pub use wardkeep_proto::{
    endpoint::{endpoint, node_endpoint},
    v1::NotHedged,
};
#[doc(hidden)]
pub use wardkeep_transport::connection::{HttpServer, NotReady};
pub use wardkeep_transport::{
    Attempt, CallObserver, CallSummary, Ending, Member, Offer, ResponseExt, Winner,
};

use crate::error::ConfigError;
pub use crate::{
    builder::{ReplicatedBuilder, ReplicatedLayer},
    jobs::{Job, Jobs, Queue},
    replicated::Replicated,
    well_formed::{WellFormedChannel, WellFormedLayer},
};
