//! What a response tells about its call: who won, and what became of each attempt.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use wardkeep_balance::{AttemptPhase, Cost, policy::SentOnce};
use wardkeep_proto::{error::Code, v1::NotHedged};

/// The winner of a call. It is in the extensions of the response, and [`ResponseExt`] reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Winner {
    /// Name of the member that sent this reply.
    pub node: String,
    /// Number of attempts that were started.
    pub attempts: u32,
    /// Time from the start of the call until the winner was known.
    pub elapsed: Duration,
    /// Why the call was sent only once. `None` if it could have gone to several members.
    pub sent_once: Option<SentOnce>,
    /// Why the call got no hedge. `None` if it was at several members at once. For calls that fail, see
    /// [`CallSummary`](crate::CallSummary).
    pub not_hedged: Option<NotHedged>,
}

/// One copy of a request, and what became of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// Number of the attempt, from 1, in the order in which they were started.
    pub number: u32,
    /// Name of the member it was sent to.
    pub node: String,
    /// Time from the start of the call to the start of this attempt.
    pub started_after: Duration,
    /// How long the attempt ran until it ended or was cancelled. [`cost`](Attempt::cost) may know better what it
    /// cost the member.
    pub took: Duration,
    /// How far it got.
    pub phase: AttemptPhase,
    /// What became of it.
    pub ending: Ending,
    /// It is a hedge that its node has not taken.
    #[doc(hidden)]
    pub found_no_room: bool,
    /// It may be reported after the call has ended.
    pub(crate) late_cost: Arc<OnceLock<Cost>>,
}

impl Attempt {
    /// What a losing attempt cost its member. Only wardkeep nodes report this, and a moment after the call
    /// has its answer. Until then, and for all other attempts, this is `None`.
    pub fn cost(&self) -> Option<Cost> {
        self.late_cost.get().copied()
    }
}

/// What became of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// The caller got its reply.
    Won,
    /// It gave a good answer, but the caller got the equal answer of another attempt (for a quorum).
    Answered,
    /// It failed, with this code.
    Failed(Code),
    /// It was withdrawn because another member had begun the work (for tied requests).
    Withdrawn,
    /// It was cancelled because another attempt won.
    Cancelled,
}

/// All attempts of a call. They are in the extensions of its response.
#[derive(Clone, Debug)]
pub(crate) struct AttemptList(pub Vec<Attempt>);

/// Information about the call, for responses that came through a `Replicated` channel.
pub trait ResponseExt {
    /// The winner of the call. `None` if the response did not come through a replicated channel.
    fn winner(&self) -> Option<&Winner>;

    /// Every attempt of the call, including the winner. Empty if the response did not come through a
    /// replicated channel.
    fn attempts(&self) -> &[Attempt];
}

impl<T> ResponseExt for tonic::Response<T> {
    fn winner(&self) -> Option<&Winner> {
        self.extensions().get()
    }

    fn attempts(&self) -> &[Attempt] {
        self.extensions().get::<AttemptList>().map_or(&[], |attempts| &attempts.0)
    }
}

impl<T> ResponseExt for http::Response<T> {
    fn winner(&self) -> Option<&Winner> {
        self.extensions().get()
    }

    fn attempts(&self) -> &[Attempt] {
        self.extensions().get::<AttemptList>().map_or(&[], |attempts| &attempts.0)
    }
}
