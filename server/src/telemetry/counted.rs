//! Tells in the log when a collector stops taking what is exported, and how much was dropped until it is back.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    logs::{LogBatch, LogExporter},
    trace::{SpanData, SpanExporter},
};

/// An exporter whose failures are counted. The queue before it drops what does not fit, and does not say how much.
#[derive(Debug)]
pub(super) struct Counted<E> {
    inner: E,
    /// Spans or records in the batches that have failed since the last success.
    dropped: AtomicUsize,
}

impl<E> Counted<E> {
    pub(super) fn new(inner: E) -> Self {
        Self { inner, dropped: AtomicUsize::new(0) }
    }

    fn count(&self, what: &str, batch: usize, result: &OTelSdkResult) {
        if let Err(error) = result {
            if self.dropped.fetch_add(batch, Relaxed) == 0 {
                tracing::warn!(%error, "cannot export {what}; they are dropped until the collector answers");
            }
        } else if let dropped @ 1.. = self.dropped.swap(0, Relaxed) {
            tracing::warn!(dropped, "the collector answers again; at least {dropped} {what} were dropped");
        }
    }
}

impl<E: SpanExporter> SpanExporter for Counted<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let result = self.inner.export(batch).await;
        self.count("spans", spans, &result);
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

impl<E: LogExporter> LogExporter for Counted<E> {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let records = batch.iter().count();
        let result = self.inner.export(batch).await;
        self.count("log records", records, &result);
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}
