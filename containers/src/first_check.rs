//! Runs the `HEALTHCHECK` of a new container early, while its service has no other that is healthy.
//!
//! A new container gets no calls before its check has passed. But the engine runs that only after one `interval`, which is 30 s
//! by default. So `up -d` would keep a service with one replica down for much longer than it is without wardkeep.

use std::{collections::BTreeSet, net::SocketAddr, ops::RangeInclusive, time::Duration};

use bollard::{
    errors::Error,
    exec::StartExecOptions,
    models::{ContainerConfig, ExecConfig},
};
use chrono::Utc;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use wardkeep_node::containers::{Health, Role, Service, State};
use wardkeep_proto::backoff::doubling;

use crate::{
    Compose,
    engine::{REQUEST_TIMEOUT, describe},
};

/// Between two looks at a closed port, or at a check that runs. Callers are waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// After a check that has failed. The longest is the engine's default `start_interval`.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(250)..=Duration::from_secs(5);

/// The engine's default.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The ID and the address of each container whose first check keeps its service down.
pub(super) fn awaited(service: &Service) -> Vec<(String, SocketAddr)> {
    let running =
        service.containers.iter().filter(|it| it.role == Role::Member && it.state == State::Running);
    if running.clone().any(|it| it.health == Health::Fine) {
        return Vec::new();
    }
    let new = running.filter(|it| it.health == Health::Starting && it.passed_check_at.is_none());
    new.filter_map(|it| Some((it.id.clone(), it.address?))).collect()
}

/// The command of a container's check, as the engine would run it, and the time that it may take.
fn check_of(config: &ContainerConfig) -> Option<(Vec<String>, Duration)> {
    let check = config.healthcheck.as_ref()?;
    let (form, words) = check.test.as_ref()?.split_first()?;
    let shell = match form.as_str() {
        "CMD" => Vec::new(),
        "CMD-SHELL" => config.shell.clone().unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]),
        _ => return None,
    };
    let limit =
        check.timeout.filter(|nanos| *nanos > 0).map(|nanos| Duration::from_nanos(nanos.unsigned_abs()));
    Some(([&shell, words].concat(), limit.unwrap_or(CHECK_TIMEOUT)))
}

impl Compose {
    pub(super) async fn run_first_checks(&self) -> ! {
        let mut awaited = self.project.lock().awaited.subscribe();
        let mut begun = BTreeSet::new();
        let mut checks = FuturesUnordered::new();
        loop {
            let now = awaited.borrow_and_update().clone();
            checks.extend(now.difference(&begun).map(|it| self.check_while_awaited(it.clone())));
            begun = now;
            tokio::select! {
                _ = awaited.changed() => {}
                Some(()) = checks.next() => {}
            }
        }
    }

    async fn check_while_awaited(&self, container: (String, SocketAddr)) {
        let mut awaited = self.project.lock().awaited.subscribe();
        let is_over = async { drop(awaited.wait_for(|all| !all.contains(&container)).await) };
        tokio::select! {
            () = is_over => {}
            () = self.check_until_passed(&container.0, container.1) => {}
        }
    }

    /// Leaves it to the engine if that refuses, or if the check hangs: we could not end it.
    async fn check_until_passed(&self, id: &str, address: SocketAddr) {
        let check = self.project.lock().containers.get(id).and_then(|it| check_of(it.config()?));
        let Some((command, limit)) = check else { return };
        while !matches!(timeout(REQUEST_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
            sleep(POLL_INTERVAL).await;
        }

        for failures in 0.. {
            match timeout(limit, self.exit_code_of(id, &command)).await {
                Ok(Ok(0)) => break,
                Ok(Ok(_)) => sleep(doubling(PAUSES, failures)).await,
                Ok(Err(error)) => {
                    tracing::debug!("cannot run a HEALTHCHECK: {}", describe(&error));
                    return;
                }
                Err(_) => return,
            }
        }

        let mut project = self.project.lock();
        if let Some(container) = project.containers.get_mut(id) {
            container.healthy_at = Some(Utc::now());
        }
        project.publish();
    }

    /// Runs a command in a container, as its user and with its variables.
    async fn exit_code_of(&self, id: &str, command: &[String]) -> Result<i64, Error> {
        let config = ExecConfig { cmd: Some(command.to_vec()), ..Default::default() };
        let exec = self.docker.create_exec(id, config).await?.id;
        self.docker.start_exec(&exec, Some(StartExecOptions { detach: true, ..Default::default() })).await?;
        loop {
            let state = self.docker.inspect_exec(&exec).await?;
            if let (Some(false), Some(code)) = (state.running, state.exit_code) {
                return Ok(code);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_check_runs_as_the_engine_would_run_it() {
        let of = |test: &[&str], shell: Option<&[&str]>| {
            let config = json!({ "Healthcheck": { "Test": test }, "Shell": shell });
            check_of(&serde_json::from_value(config).unwrap()).map(|(command, _)| command.join("|"))
        };
        assert_eq!(of(&["CMD", "curl", "a b"], None).unwrap(), "curl|a b");
        assert_eq!(of(&["CMD-SHELL", "curl a"], None).unwrap(), "/bin/sh|-c|curl a");
        assert_eq!(of(&["CMD-SHELL", "curl a"], Some(&["bash", "-ec"])).unwrap(), "bash|-ec|curl a");
        assert_eq!(of(&["NONE"], None), None);
    }
}
