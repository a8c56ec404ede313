//! A metric with its series.

use super::histogram::Histogram;

/// The labels of a series.
pub type Labels = Vec<(&'static str, String)>;

/// The value of a series.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Counter(f64),
    Gauge(f64),
    Histogram(Histogram),
}

/// A metric with all its series.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    pub name: &'static str,
    pub help: &'static str,
    pub series: Vec<(Labels, Value)>,
}

/// A metric without series.
pub fn metric(name: &'static str, help: &'static str) -> Family {
    Family { name, help, series: Vec::new() }
}

impl Family {
    pub fn series(self, series: impl IntoIterator<Item = (Labels, Value)>) -> Self {
        Self { series: series.into_iter().collect(), ..self }
    }

    pub fn gauge(self, value: f64) -> Self {
        self.series([(Vec::new(), Value::Gauge(value))])
    }

    pub fn counter(self, count: u64) -> Self {
        self.series([(Vec::new(), Value::Counter(count as f64))])
    }

    pub fn histogram(self, histogram: &Histogram) -> Self {
        self.series([(Vec::new(), Value::Histogram(histogram.clone()))])
    }
}

pub fn dropped_log_lines(count: u64) -> Family {
    metric("wardkeep_log_lines_dropped_total", "Log lines that stderr did not take").counter(count)
}
