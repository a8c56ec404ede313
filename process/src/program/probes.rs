//! How the node asks a program whether it is ready and healthy.

use std::{ffi::OsString, time::Duration};

use wardkeep_proto::Error;

use super::{Program, misconfigured, wrong};
use crate::{Probe, probe::Way};

impl Program {
    /// Asks the program for its gRPC health (`grpc.health.v1`) at `uri` (`http://host:port`). `service` is
    /// the name to ask for, or empty for the server as a whole.
    ///
    /// The node asks every second and waits up to 500 ms for an answer. The program is ready when it answers
    /// SERVING for the first time. From then on, each SERVING is a pulse, and any other answer is not. The
    /// pulse timeout of the ward is by default three times the interval plus the time for an answer.
    ///
    /// # Errors
    /// Fails if `uri` is invalid.
    pub fn probe(mut self, uri: &str, service: impl Into<String>) -> Result<Self, Error> {
        self.probe = Some(Probe::grpc(uri, service.into())?);
        Ok(self)
    }

    /// Like [`probe`](Self::probe), with `GET` for this URL. A status from 200 to 399 is a success. The node waits up to 2 s.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` unless `url` is like `http://host:port/path`.
    pub fn probe_http(self, url: &str) -> Result<Self, Error> {
        self.with_probe(Probe::http(url))
    }

    /// For a program that serves HTTP: asks each copy for this path or URL.
    ///
    /// # Errors
    /// Fails if it is neither, or has a port.
    #[doc(hidden)]
    pub fn probe_each_copy(self, target: &str) -> Result<Self, Error> {
        self.with_probe(Probe::of_each_copy(target))
    }

    /// Lets the [HTTP probe](Self::probe_http) follow redirects to the same host, as Kubernetes does. By default, a
    /// redirect is a success.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if the program has no such probe.
    pub fn probe_follows_redirects(mut self) -> Result<Self, Error> {
        let probe = self.probe.take().and_then(Probe::following_redirects);
        self.with_probe(probe.ok_or_else(|| "follow_redirects is for HTTP, so it needs `http`".into()))
    }

    /// Like [`probe`](Self::probe). It is a success if `address` accepts a connection within 2 s.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` unless `address` is like `host:port`.
    pub fn probe_tcp(self, address: &str) -> Result<Self, Error> {
        self.with_probe(Probe::tcp(address))
    }

    /// Like [`probe`](Self::probe). It is a success if this command exits with 0 within 2 s. The command has the variables, the
    /// directory and the user of the program.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if `command` is empty.
    pub fn probe_command(
        self,
        command: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Self, Error> {
        self.with_probe(Probe::command(command.into_iter().map(Into::into)))
    }

    fn with_probe(self, probe: Result<Probe, String>) -> Result<Self, Error> {
        Ok(Self { probe: Some(probe.map_err(|what| wrong("probe", &what))?), ..self })
    }

    /// Sets how often the [probe](Self::probe) asks, and how long it waits for an answer.
    ///
    /// # Errors
    /// Fails with `MISCONFIGURED` if either is 0, or if the program has no probe.
    pub fn probes_every(mut self, interval: Duration, timeout: Duration) -> Result<Self, Error> {
        let Some(probe) = &mut self.probe else {
            return Err(misconfigured("it has no probe to set an interval for"));
        };
        if interval.is_zero() || timeout.is_zero() {
            return Err(misconfigured("interval and timeout of a probe must be longer than 0"));
        }
        probe.interval = interval;
        probe.timeout = timeout;
        Ok(self)
    }

    /// The program that is run to check this one, if the probe is a command.
    pub(crate) fn probe_program(&self, probe: &Probe) -> Option<Self> {
        let [Way::Command(path, args)] = &probe.ways[..] else { return None };
        Some(self.beside(path, args))
    }
}
