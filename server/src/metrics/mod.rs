//! Metrics in Prometheus' text format or in OpenMetrics, as the supervisor and the proxy serve them.

mod family;
mod histogram;
pub mod http;
pub mod requests;
pub mod text;

pub use self::{
    family::{Family, Labels, Value, dropped_log_lines, metric},
    histogram::Histogram,
};
