//! Tells systemd that this daemon is ready, alive or stopping (sd_notify(3)). It never waits for systemd.

use std::{
    env,
    ffi::OsStr,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};

use tokio::time::sleep;
use wardkeep_proto::text::clean;

use crate::upgrade::first_process;

/// The variables of the protocol. They are meant for this process, and not for those that it starts.
pub const VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// Pulses within one period of the watchdog.
const PULSES: u32 = 4;

/// For what follows a grace: closing connections and stores, or asking for the next grace.
const LAST_STEPS: Duration = Duration::from_secs(30);

/// The service manager that has started this process.
#[derive(Debug)]
pub struct Systemd {
    socket: UnixDatagram,
    address: SocketAddr,
    /// Time between two pulses. `None` if there is no watchdog.
    pub interval: Option<Duration>,
}

impl Systemd {
    /// `None` if no service manager listens.
    pub fn of_this_process() -> Option<Self> {
        let [name, period, pid] = VARIABLES.map(env::var_os);
        let is_ours = pid.is_none_or(|pid| pid == first_process::pid().to_string().as_str());
        let period =
            period.and_then(|micros| micros.to_str()?.parse().ok()).filter(|micros| is_ours && *micros > 0);
        Self::at(&name?, period.map(Duration::from_micros))
    }

    fn at(name: &OsStr, period: Option<Duration>) -> Option<Self> {
        let address = match name.as_bytes() {
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
            _ => SocketAddr::from_pathname(name),
        };
        let socket = UnixDatagram::unbound().ok()?;
        socket.set_nonblocking(true).ok()?;
        Some(Self { socket, address: address.ok()?, interval: period.map(|period| period / PULSES) })
    }

    /// Says that the daemon has started. `systemctl status` shows the status.
    pub fn ready(&self, status: &str) {
        self.send(&format!("READY=1\nSTATUS={}", clean(status)));
    }

    /// Says that the daemon is alive.
    pub fn pulse(&self) {
        self.send("WATCHDOG=1");
    }

    /// Says that the daemon shuts down.
    pub fn stopping(&self) {
        self.send("STOPPING=1");
    }

    /// Asks for so much time to stop, from now on. Otherwise systemd kills everything after `TimeoutStopSec`, whatever the grace.
    pub fn extend_timeout(&self, time: Duration) {
        let micros = u64::try_from(time.saturating_add(LAST_STEPS).as_micros()).unwrap_or(u64::MAX);
        self.send(&format!("EXTEND_TIMEOUT_USEC={micros}"));
    }

    /// Sends any message. systemd listens only to the process that it has started.
    pub fn send(&self, message: &str) {
        if !first_process::is_this() {
            first_process::tell(message);
        } else if let Err(error) = self.socket.send_to_addr(message.as_bytes(), &self.address) {
            tracing::debug!(%error, "cannot notify systemd");
        }
    }
}

/// Says that the daemon is ready, and pulses each time that `answers` has completed. Never returns.
pub async fn report<T, F: Future>(status: &str, answers: impl Fn() -> F) -> T {
    if let Some(systemd) = Systemd::of_this_process() {
        systemd.ready(status);
        while let Some(interval) = systemd.interval {
            answers().await;
            systemd.pulse();
            sleep(interval).await;
        }
    }
    std::future::pending().await
}

/// Says that the daemon shuts down.
pub fn stopping() {
    Systemd::of_this_process().inspect(Systemd::stopping);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abstract_socket_gets_one_line_of_status_and_may_be_full() {
        let name = format!("wardkeep-test-{}", std::process::id());
        let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        let systemd = Systemd::at(format!("@{name}").as_ref(), None).unwrap();
        systemd.ready("a\nSTOPPING=1");
        (0..10_000).for_each(|_| systemd.pulse());
        let mut message = [0; 100];
        let length = manager.recv(&mut message).unwrap();
        let lines = Vec::from_iter(str::from_utf8(&message[..length]).unwrap().lines());
        assert_eq!((lines[0], lines.len()), ("READY=1", 2));
    }
}
