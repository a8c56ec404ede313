//! Waits for signals.

use std::{future::poll_fn, task::Poll};

use tokio::signal::unix::{SignalKind, signal};

/// Completes when the process receives SIGTERM, SIGINT (Ctrl-C) or SIGHUP. Pass it to [`Node::run_until`](crate::Node::run_until).
pub async fn shutdown_signal() {
    signalled([SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()]).await;
}

/// Completes when the process receives one of these signals. From the first poll on, the signals no longer
/// have their default effect, such as ending the process.
pub async fn signalled(kinds: impl IntoIterator<Item = SignalKind>) {
    let catch = |kind| {
        let caught = signal(kind);
        caught.inspect_err(|error| tracing::warn!(?kind, %error, "cannot install a signal handler")).ok()
    };
    let mut caught: Vec<_> = kinds.into_iter().filter_map(catch).collect();
    poll_fn(|context| {
        let came = caught.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
        if came { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}
