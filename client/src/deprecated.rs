//! Names of release `62448541`. They keep its programs compiling, and the docs do not show them.
#![allow(deprecated)]

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use tonic::body::Body;
use tower::{BoxError, Service, ServiceExt as _};
use uuid::Uuid;
use wardkeep_proto::v1::Fate;

use crate::{Cost, HedgingLimits, Member, ReplicatedBuilder, WellFormedLayer, connection::withdrawal};

// A type alias cannot stand for a trait or for the constructor of a tuple struct. So these two give no warning.
// Without `deprecated`, cargo-semver-checks takes a trait with a hidden name for sealed.
#[doc(hidden)]
#[deprecated(note = "use `CallObserver` and `wardkeep_proto::checked::Checked`")]
pub use {crate::CallObserver as Observe, wardkeep_proto::checked::Checked};

#[doc(hidden)]
#[deprecated(note = "use `ReplicationPolicy`")]
pub type Policy = crate::ReplicationPolicy;

#[doc(hidden)]
#[deprecated(note = "use `HedgingLimits`")]
pub type Restraint = HedgingLimits;

#[doc(hidden)]
#[deprecated(note = "use `AttemptPhase`")]
pub type Phase = crate::AttemptPhase;

#[doc(hidden)]
#[deprecated(note = "use `ReplicatedLayer`")]
pub type Replicate = crate::ReplicatedLayer;

#[doc(hidden)]
#[deprecated(note = "use `WellFormedLayer`")]
pub type WellFormed = WellFormedLayer;

impl ReplicatedBuilder {
    #[doc(hidden)]
    #[deprecated(note = "use `descriptors`")]
    pub fn methods(self, encoded_file_descriptor_set: &[u8]) -> Self {
        self.descriptors(encoded_file_descriptor_set)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hedging_limits`")]
    pub fn restraint(self, restraint: HedgingLimits) -> Self {
        self.hedging_limits(restraint)
    }
}

impl HedgingLimits {
    #[doc(hidden)]
    #[deprecated(note = "use `retry_rounds`")]
    pub fn ask_again(self, rounds: u32) -> Self {
        self.retry_rounds(rounds)
    }
}

impl Member {
    #[doc(hidden)]
    #[deprecated(note = "use `untrusted`")]
    pub fn stranger(self) -> Self {
        self.untrusted()
    }
}

impl WellFormedLayer {
    #[doc(hidden)]
    #[deprecated(note = "use `untrusted`")]
    pub fn stranger(self) -> Self {
        self.untrusted()
    }
}

#[doc(hidden)]
#[deprecated(note = "`Replicated` withdraws its attempts itself; otherwise use `v1::replica_client`")]
#[derive(Clone, Debug)]
pub struct Withdrawals(withdrawal::Withdrawals);

#[doc(hidden)]
#[deprecated(note = "use `Attempt::cost`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Withdrawn {
    Ended { fate: Fate, wall: Option<Duration>, busy: Option<Duration> },
    Reset,
}

impl Withdrawals {
    pub fn new<S, B>(channel: S) -> (Self, impl Future<Output = ()> + Send)
    where
        S: Service<Request<Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>,
        S: Send + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let (withdrawals, sending) =
            withdrawal::Withdrawals::new(channel.map_response(|reply: Response<B>| reply.map(Body::new)));
        (Self(withdrawals), sending)
    }

    pub fn withdraw(&self, call_id: Uuid, attempt: u32) -> impl Future<Output = Withdrawn> + Send + use<> {
        let cost = self.0.withdraw(call_id, attempt, false);
        async move {
            match cost.await {
                Some(Cost { fate, wall, busy }) => Withdrawn::Ended { fate, wall, busy },
                None => Withdrawn::Reset,
            }
        }
    }
}
