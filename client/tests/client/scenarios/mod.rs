//! Replicated calls in the situations that the tests of other projects describe, and in some more.
//!
//! These scenarios are missing here, or end differently:
//!
//! * **grpc-java `hedging_receiveHeaders`:** Headers do not commit a call, because the reply may still fail
//!   (`a6_hedging`).
//! * **grpc-java `hedging_perRpcBufferLimitExceeded`:** A request above the limit is refused before any copy
//!   is sent, because all copies share one buffer.
//! * **grpc-java `hedging_channelBufferLimitExceeded`:** A channel has no such limit, only each request has
//!   one.
//! * **grpc-java `hedging_transparentRetry`:** Up to four times, not once (`src/call/race/tests.rs`). For a
//!   refused stream, see `third_party`.
//! * **grpc-java `hedging_throttledByOtherCall`:** A copy that is already due is not sent either, as A6 says.
//! * **tower: percentile of mock latencies:** The percentile is that of measured latencies.
//! * **Finagle: the original fails before the backup is due:** Another member is asked at once
//!   (`brpc_backup`), as in gRFC A6. This is not an error.
//! * **Finagle: `sendInterrupts = false`:** Losers are always cancelled. `third_party` shows which ones may
//!   finish for a moment.
//! * **Finagle: `maxExtraLoad` changed at run time, stacks and parameters:** Settings are fixed when the
//!   channel is built.
//! * **brpc: a backup to the only server:** One member never gets two copies (`cassandra_speculative`,
//!   "unable to speculate").
//! * **Cassandra: counts reads that could not speculate for lack of replicas:** `winner().attempts` shows it.
//!   No counter grows, because nothing was refused.

mod stage;

mod a6_hedging;
mod a6_retries;
mod brpc_backup;
mod cassandra_speculative;
mod drop_in;
mod finagle_backup;
mod ill_replicas;
mod quorum;
mod restraint;
mod retry_budget;
mod third_party;
mod tied;
mod told;
mod tower_hedge;
