//! Programs that serve gRPC or HTTP. To the request path, such a program is a service like any other.
//!
//! * [`forward`] is that service. It takes the least busy of the [`copies`], and sends the call over an [`upstream`]
//!   connection. [`headers`] keeps one caller's headers from harming the others. [`retries`] limits repeats.
//! * [`pool`] starts and replaces copies, as [`plan`] says and their [`size`] allows. A copy of a [`run`] is a [`process`] or a [`container`], and has
//!   the same [`checks`] and the same [`health`] either way. Containers belong to compose, so they have a [`container_plan`] of their own.
//! * A program that gets no calls can have copies, too: see [`background`].
//! * [`offer`] asks a copy whether it is ready, and what it serves.
//! * [`pages`] remembers requests for deploys, and [`release_command`] runs their migrations.
//! * [`results`] finds a copy that does worse than the others, and [`frozen`] one that does nothing at all.
//!
//! The steward sees one ward. The pool replaces a copy that fails, as long as another one is ready. If none is, the
//! incarnation has failed. At a restart, the next incarnation takes over the copies and replaces them one by one.

mod activity;
mod avoidance;
mod background;
mod checks;
mod container;
mod container_plan;
mod copies;
mod forward;
mod frozen;
mod headers;
mod health;
mod offer;
pub(crate) mod pages;
mod plan;
mod pool;
mod process;
pub(crate) mod release_command;
mod results;
mod retries;
mod run;
mod size;
mod upstream;

pub(crate) use self::{
    copies::{Copies, Totals},
    forward::{CallersFault, OneCopy, callers_fault},
    headers::{prepare, status_of},
    offer::Offer,
    pool::{Candidate, Control, Inherited, Order, PoolHandle, Progress, SLOW_START, start},
    run::Run,
};
