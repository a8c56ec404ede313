//! One container of the project: what the engine says of it, and what its events have said. Pure.

use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bollard::models::{
    ContainerConfig, ContainerInspectResponse, ContainerState, ContainerStateStatusEnum as Status,
    EndpointSettings, HealthStatusEnum, HealthcheckResult, HostConfig, RestartPolicyNameEnum,
};
use chrono::{DateTime, Utc};
use nix::sys::signal::Signal;
use tokio::time::Instant;
use wardkeep_node::containers::{Container, Health, Role, State};
use wardkeep_proto::text::clean;

use crate::engine::ORDERLY_EXITS;

pub(super) const PROJECT: &str = "com.docker.compose.project";
pub(super) const SERVICE: &str = "com.docker.compose.service";
pub(super) const ONE_OFF: &str = "com.docker.compose.oneoff";
pub(super) const NUMBER: &str = "com.docker.compose.container-number";
pub(super) const VERSION: &str = "com.docker.compose.version";

/// The labels that a deploy gives its containers begin with this.
pub(super) const OURS: &str = "wardkeep.deploy.";
pub(super) const CANDIDATE: &str = "wardkeep.deploy.candidate";
/// The ID of the container whose place it takes.
pub(super) const REPLACES: &str = "wardkeep.deploy.replaces";
/// The name of the image in the compose file, or of `--image`. After an undo, that names another image than the container's.
pub(super) const TAG: &str = "wardkeep.deploy.tag";

/// The engine's defaults.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A container that still runs so long after it should have been killed has only got a signal.
const STOP_FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    pub(super) inspected: ContainerInspectResponse,
    /// The time of its last event `start`.
    start: DateTime<Utc>,
    /// When it last got its stop signal, by both clocks.
    stop: Option<(DateTime<Utc>, Instant)>,
    /// How often it has got that, other than for a restart.
    pub(super) stops: u32,
    /// When it last ended without that, and its exit code.
    crash: Option<(DateTime<Utc>, i64)>,
    is_stopped_by_signal: bool,
    /// The service of the container whose network it uses, if that container has been removed.
    pub(super) lost_network_of: Option<String>,
    /// When it last became healthy.
    pub(super) healthy_at: Option<DateTime<Utc>>,
}

impl Known {
    pub(super) fn new(inspected: ContainerInspectResponse) -> Self {
        Self { inspected, ..Self::default() }
    }

    #[cfg(test)]
    pub(super) fn of(inspected: serde_json::Value) -> Self {
        Self::new(serde_json::from_value(inspected).unwrap())
    }

    /// The ID of its image.
    pub(super) fn image(&self) -> &str {
        self.inspected.image.as_deref().unwrap_or_default()
    }

    pub(super) fn id(&self) -> &str {
        self.inspected.id.as_deref().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.inspected.name.as_deref().unwrap_or_default().trim_start_matches('/')
    }

    /// Its name without the prefix that it has while it replaces another. Compose uses the same.
    pub(super) fn final_name(&self) -> &str {
        let is_id = |(prefix, _): &(&str, &str)| {
            prefix.len() == 12 && prefix.bytes().all(|it| it.is_ascii_hexdigit())
        };
        self.name().split_once('_').filter(is_id).map_or(self.name(), |(_, name)| name)
    }

    pub(super) fn config(&self) -> Option<&ContainerConfig> {
        self.inspected.config.as_ref()
    }

    pub(super) fn host(&self) -> Option<&HostConfig> {
        self.inspected.host_config.as_ref()
    }

    pub(super) fn labels(&self) -> Option<&HashMap<String, String>> {
        self.config()?.labels.as_ref()
    }

    pub(super) fn label(&self, name: &str) -> Option<&str> {
        self.labels()?.get(name).map(String::as_str)
    }

    /// `None` for a container of `compose run` or of a hook, and for one that only has the labels of its image.
    pub(super) fn service(&self) -> Option<&str> {
        let is_replica = self.label(NUMBER).is_some() && self.label(ONE_OFF) != Some("True");
        self.label(SERVICE).filter(|_| is_replica || self.is_candidate())
    }

    /// Whether it has any label of ours.
    pub(super) fn is_labelled(&self) -> bool {
        self.labels().into_iter().flatten().any(|(name, _)| name.starts_with("wardkeep."))
    }

    pub(super) fn is_candidate(&self) -> bool {
        self.label(CANDIDATE).is_some()
    }

    pub(super) fn is_of_compose_v1(&self) -> bool {
        self.label(VERSION).is_some_and(|version| version.starts_with("1."))
    }

    pub(super) fn tag(&self) -> &str {
        self.label(TAG).or_else(|| self.config()?.image.as_deref()).unwrap_or_default()
    }

    pub(super) fn networks(&self) -> impl Iterator<Item = (&String, &EndpointSettings)> {
        self.inspected.network_settings.iter().filter_map(|it| it.networks.as_ref()).flatten()
    }

    /// The ID of the container whose network it uses.
    pub(super) fn network_owner(&self) -> Option<&str> {
        self.host()?.network_mode.as_ref()?.strip_prefix("container:")
    }

    /// Its address in each network.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (&String, IpAddr)> {
        self.networks().flat_map(|(name, it)| {
            [&it.ip_address, &it.global_ipv6_address]
                .into_iter()
                .filter_map(move |it| Some((name, it.as_ref()?.parse().ok()?)))
        })
    }

    pub(super) fn published(&self, port: u16) -> Option<String> {
        let ports = self.inspected.network_settings.as_ref()?.ports.as_ref()?;
        let binding = ports.get(&format!("{port}/tcp"))?.as_ref()?.first()?;
        let ip = binding
            .host_ip
            .as_ref()
            .and_then(|it| it.parse().ok())
            .filter(|ip: &IpAddr| !ip.is_unspecified());
        let port = binding.host_port.as_ref()?.parse().ok()?;
        Some(SocketAddr::new(ip.unwrap_or([127, 0, 0, 1].into()), port).to_string())
    }

    fn of_state<'a, T>(&'a self, field: impl FnOnce(&'a ContainerState) -> Option<T>) -> Option<T> {
        self.inspected.state.as_ref().and_then(field)
    }

    pub(super) fn status(&self) -> Option<Status> {
        self.of_state(|it| it.status)
    }

    pub(super) fn started_at(&self) -> DateTime<Utc> {
        self.of_state(|it| it.started_at.as_ref()?.parse().ok()).unwrap_or_default()
    }

    pub(super) fn stop_timeout(&self) -> Duration {
        let seconds = self.config().and_then(|it| u32::try_from(it.stop_timeout?).ok());
        seconds.map_or(STOP_TIMEOUT, |it| Duration::from_secs(it.into()))
    }

    /// Whether `docker stop` sends it the signal with this number.
    fn stops_at(&self, number: &str) -> bool {
        let name = self.config().and_then(|it| it.stop_signal.as_deref()).filter(|it| !it.is_empty());
        let name = name.unwrap_or("TERM").trim_start_matches("SIG");
        match format!("SIG{name}").parse::<Signal>() {
            Ok(signal) => number.parse() == Ok(signal as i32),
            // A number, or a real-time signal.
            Err(_) => number == name || name.starts_with("RT") && number.parse().is_ok_and(|it: i32| it > 31),
        }
    }

    /// `docker stop` has the events `kill`, `die` and `stop`. `docker kill` lacks the last, and has another signal.
    pub(super) fn note(&mut self, action: &str, at: DateTime<Utc>, attributes: &HashMap<String, String>) {
        let attribute = |name: &str| attributes.get(name).map_or("", String::as_str);
        match action {
            "kill" if self.stops_at(attribute("signal")) => {
                (self.stop, self.stops) = (Some((at, Instant::now())), self.stops + 1);
            }
            "kill" => match attribute("signal").parse().ok().and_then(|it: i32| it.try_into().ok()) {
                Some(Signal::SIGSTOP) => self.is_stopped_by_signal = true,
                Some(Signal::SIGCONT) => self.is_stopped_by_signal = false,
                _ => {}
            },
            "die" if !self.is_asked_to_stop() => {
                self.crash = Some((at, attribute("exitCode").parse().unwrap_or(-1)))
            }
            "stop" => self.crash = None,
            "health_status: healthy" => self.healthy_at = Some(at),
            "restart" => self.stops = self.stops.saturating_sub(1),
            "start" => {
                self.start = at;
                self.is_stopped_by_signal = false;
            }
            _ => {}
        }
    }

    fn is_asked_to_stop(&self) -> bool {
        let longest = self.stop_timeout() + STOP_FORGOTTEN_AFTER;
        self.stop.is_some_and(|(time, at)| time > self.start && at.elapsed() < longest)
    }

    /// We have stopped it, and could not start it. So nobody wants it stopped.
    pub(super) fn note_failed_start(&mut self) {
        self.crash = Some((
            Utc::now(),
            self.of_state(|it| it.exit_code).filter(|it| !ORDERLY_EXITS.contains(it)).unwrap_or(128),
        ));
    }

    /// Whether it looks like a task that is done, such as a migration.
    pub(super) fn has_finished(&self) -> bool {
        let policy = self.host().and_then(|it| it.restart_policy.as_ref()?.name);
        let runs_on =
            matches!(policy, Some(RestartPolicyNameEnum::ALWAYS | RestartPolicyNameEnum::UNLESS_STOPPED));
        let has_ended_well =
            self.status() == Some(Status::EXITED) && self.of_state(|it| it.exit_code) == Some(0);
        has_ended_well
            && self.stop.is_none_or(|(at, _)| at < self.start)
            && !runs_on
            && self.check_interval().is_zero()
    }

    /// Whether it was seen to end although nobody had stopped it.
    pub(super) fn has_ended_by_itself(&self) -> bool {
        self.status() == Some(Status::EXITED) && self.crash.is_some_and(|(at, _)| at >= self.started_at())
    }

    /// The last few runs of its `HEALTHCHECK`: when each began, how long it took, and whether it passed.
    fn checks(&self) -> impl Iterator<Item = (DateTime<Utc>, Duration, bool)> {
        let read = |check: &HealthcheckResult| {
            let start: DateTime<Utc> = check.start.as_ref()?.parse().ok()?;
            let end: DateTime<Utc> = check.end.as_ref()?.parse().ok()?;
            Some((start, (end - start).to_std().ok()?, check.exit_code == Some(0)))
        };
        self.of_state(|it| it.health.as_ref()?.log.as_ref()).into_iter().flatten().filter_map(read)
    }

    fn check_interval(&self) -> Duration {
        let nanos = self.config().and_then(|it| it.healthcheck.as_ref()?.interval).filter(|it| *it > 0);
        let interval = nanos.map_or(CHECK_INTERVAL, |it| Duration::from_nanos(it.unsigned_abs()));
        self.of_state(|it| it.health.as_ref().map(|_| interval)).unwrap_or_default()
    }

    pub(super) fn state(&self) -> State {
        let killed_at =
            self.stop.filter(|(at, _)| *at >= self.started_at()).map(|(_, at)| at + self.stop_timeout());
        let killed_at = killed_at.filter(|at| at.elapsed() < STOP_FORGOTTEN_AFTER);
        // If we have not seen how it ended, it may have been stopped.
        let has_crashed =
            self.crash.is_some_and(|(at, code)| at >= self.started_at() && !ORDERLY_EXITS.contains(&code));
        match (self.status(), killed_at) {
            (Some(Status::RUNNING | Status::PAUSED), Some(at)) => State::Stopping(at),
            (Some(Status::RUNNING), None) => State::Running,
            (Some(Status::PAUSED), None) => State::Paused,
            (Some(Status::CREATED), _) => State::Created,
            (Some(Status::RESTARTING), _) => State::Restarting,
            (Some(Status::EXITED), _) if has_crashed && self.has_used_up_its_restarts() => State::GivenUp,
            (Some(Status::EXITED), _) if has_crashed => State::Crashed,
            _ => State::Stopped,
        }
    }

    fn has_used_up_its_restarts(&self) -> bool {
        let policy = self.host().and_then(|it| it.restart_policy.as_ref());
        let policy = policy.filter(|it| it.name == Some(RestartPolicyNameEnum::ON_FAILURE));
        policy
            .and_then(|it| it.maximum_retry_count)
            .is_some_and(|most| most > 0 && self.inspected.restart_count >= Some(most))
    }

    pub(super) fn health(&self) -> Health {
        let Some(health) = self.of_state(|it| it.health.as_ref()) else {
            return Health::Fine;
        };
        let last = health.log.iter().flatten().next_back();
        match health.status {
            Some(HealthStatusEnum::STARTING) => Health::Starting,
            // The engine says that of each container that is paused or has ended, until its next check.
            Some(HealthStatusEnum::UNHEALTHY) if health.failing_streak.unwrap_or_default() > 0 => {
                let output = last.and_then(|it| it.output.as_deref()).unwrap_or_default();
                match output.lines().map(str::trim).rfind(|line| !line.is_empty()) {
                    Some(line) => Health::Failing(format!("{:.200}", clean(line))),
                    None => Health::Failing("its HEALTHCHECK fails".to_owned()),
                }
            }
            _ => Health::Fine,
        }
    }

    /// For the node. `networks` are ours, and `port` is that of its service.
    pub(super) fn describe(&self, role: Role, networks: &BTreeSet<&String>, port: Option<u16>) -> Container {
        let shared =
            self.addresses().filter(|(network, _)| networks.contains(network)).map(|(_, ip)| ip).min();
        let how = |code| match code {
            137 if self.of_state(|it| it.oom_killed) == Some(true) => {
                "exit status 137, out of memory".to_owned()
            }
            137 => "exit status 137 (SIGKILL)".to_owned(),
            code => format!("exit status {code}"),
        };
        let is_removed = matches!(self.status(), Some(Status::REMOVING | Status::DEAD));
        Container {
            id: self.id().to_owned(),
            name: self.final_name().to_owned(),
            image: self.image().to_owned(),
            pid: self.of_state(|it| it.pid?.try_into().ok()).unwrap_or_default(),
            started_at: self.started_at(),
            address: shared.zip(port).map(SocketAddr::from),
            state: self.state(),
            health: self.health(),
            check_interval: self.check_interval(),
            check_time: self.checks().map(|(_, took, _)| took).min().unwrap_or_default(),
            passed_check_at: self
                .checks()
                .filter_map(|(at, _, has_passed)| has_passed.then_some(at))
                .chain(self.healthy_at)
                .max(),
            needs_restart_after: None,
            role,
            crash: self.crash.filter(|_| !is_removed).map(|(at, code)| (at, how(code))),
            is_exit_clean: matches!(self.crash, Some((_, 0))),
            is_stopped_by_signal: self.is_stopped_by_signal,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The state of a container with this status after these events, each with its signal or exit code.
    fn state(status: &str, events: &str, config: serde_json::Value) -> State {
        let inspected = json!({
            "State": { "Status": status, "StartedAt": "2026-01-01T00:00:00Z" },
            "Config": config,
            "HostConfig": { "RestartPolicy": { "Name": "on-failure", "MaximumRetryCount": 2 } },
            "RestartCount": events.matches("die").count().saturating_sub(1),
        });
        let mut known = Known::of(inspected);
        for (action, value) in events.split(' ').map(|event| event.split_once(':').unwrap_or((event, ""))) {
            let attributes = ["signal", "exitCode"].map(|name| (name.to_owned(), value.to_owned()));
            known.note(action, Utc::now(), &attributes.into());
        }
        known.state()
    }

    #[test]
    fn only_a_container_that_was_seen_to_end_without_a_stop_has_crashed() {
        for (status, events, expected) in [
            ("exited", "kill:15 kill:9 die:137", State::Stopped),
            ("exited", "kill:15 die:1", State::Stopped),
            // The engine has forgotten the first events, or all.
            ("exited", "die:137 stop", State::Stopped),
            ("exited", "", State::Stopped),
            ("exited", "die:0", State::Stopped),
            ("exited", "kill:9 die:137", State::Crashed),
            ("exited", "kill:1 die:129", State::Crashed),
            ("exited", "kill:15 die:0 stop start die:1", State::Crashed),
            ("exited", "die:1 start die:1 start die:1", State::GivenUp),
            ("restarting", "die:1", State::Restarting),
            ("removing", "kill:9 die:137", State::Stopped),
            ("running", "kill:1", State::Running),
        ] {
            assert_eq!(state(status, events, json!({})), expected, "{events}");
        }
        for (name, number) in [("SIGINT", 2), ("QUIT", 3), ("28", 28), ("SIGRTMIN+3", 37)] {
            let state = state("running", &format!("kill:{number}"), json!({ "StopSignal": name }));
            assert!(matches!(state, State::Stopping(_)), "{name}");
        }
    }
}
