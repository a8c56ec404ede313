//! Converts and checks a supervisor's file.

use std::time::Duration;

use humantime::format_duration;
use wardkeep_node::Tenants;
use wardkeep_proto::v1;
use wardkeep_steward::Config;

use super::{Invalid, convert, groups};
use crate::{
    file::{
        self, Given, HistoryEntry, LaunchEntry, MIN_HISTORY_BYTES, MIN_MEMORY_WINDOW, ServiceEntry,
        SupervisorFile, TenantEntry,
    },
    launch::{Launch, check_shared},
    queues::{MOST_QUEUES, QueueEntry},
    schedules::{MOST_SCHEDULES, ScheduleEntry},
};

impl HistoryEntry {
    /// How long the history is kept, and how many bytes it may use.
    ///
    /// # Errors
    /// Fails with one line if either is too small.
    pub fn retention(&self) -> Result<(Duration, u64), String> {
        let Self { max_age, max_bytes } = *self;
        if max_age.is_zero() {
            return Err("history.max_age must be greater than zero".to_owned());
        }
        if max_bytes < MIN_HISTORY_BYTES {
            return Err(format!("history.max_bytes is {max_bytes}: it must be at least 1 MiB"));
        }
        Ok((max_age, max_bytes))
    }
}

impl SupervisorFile {
    /// Converts the file. Keys in `given` are left out of its entries, because something else sets them.
    ///
    /// # Errors
    /// Fails with what is wrong, and where.
    pub fn configuration(&self, given: Given<'_>) -> Result<file::SupervisorConfig, Invalid> {
        self.check_store(given)?;
        Ok(file::SupervisorConfig {
            steward: self.steward()?,
            mandate_grace: self.mandate_grace.unwrap_or(file::MANDATE_GRACE),
            memory_window: self.memory_window()?,
            block_after_deaths: self.block_after_deaths.unwrap_or(file::BLOCK_AFTER_DEATHS),
            history: self.history.retention()?,
            groups: groups(&self.group)?,
            launches: self.launches()?,
            limits: self.limits()?,
            notify: convert(
                ("notify", "[[notify]] entries"),
                &self.notify,
                |entry| &entry.name,
                |entry| {
                    if entry.command.first().is_none_or(String::is_empty) {
                        return Err(r#"[[notify]] needs a program: command = ["./page-me"]"#.to_owned());
                    }
                    if entry.timeout.is_zero() {
                        return Err("the timeout of [[notify]] must be longer than 0".to_owned());
                    }
                    Ok(entry.clone())
                },
            )?,
            entries: self.entries(given)?,
        })
    }

    fn check_store(&self, given: Given<'_>) -> Result<(), Invalid> {
        let has_password = |url: &String| {
            url.contains("password=")
                || url.rsplit_once('@').is_some_and(|(user, _)| user.matches(':').count() > 1)
        };
        // `config apply` shows the keys of this file, and puts them into the history.
        if self.store.as_ref().is_some_and(has_password) {
            return Err("store must not have a password; use store_password_file".to_owned().into());
        }
        if self.lease.is_some_and(|lease| !file::LEASES.contains(&lease)) {
            return Err("lease must be between 1s and 10m".to_owned().into());
        }
        if self.store.is_some() || given.contains(&"store") {
            check_shared(&self.launches()?)?;
        } else if let Some(first) =
            self.schedule.first().filter(|_| self.data_dir.is_none() && !given.contains(&"data_dir"))
        {
            let what = format!("schedule {}: its jobs have to be stored; set data_dir or store", first.name);
            return Err(Invalid { entry: Some(("schedule", 0)), what });
        }
        Ok(())
    }

    /// The configuration of the steward.
    ///
    /// # Errors
    /// Fails with one line if a duration is zero, or if `silence_ceiling` is too short for `pulse_interval`.
    pub fn steward(&self) -> Result<Config, String> {
        let default = Config::default();
        let pulse_interval = self.pulse_interval.unwrap_or(default.pulse_interval);
        let silence_ceiling = self.silence_ceiling.unwrap_or(default.silence_ceiling);
        if pulse_interval.is_zero() {
            return Err("pulse_interval must be greater than zero".to_owned());
        }
        let attend_timeout = self.attend_timeout.unwrap_or(default.attend_timeout);
        if attend_timeout.is_zero() {
            return Err("attend_timeout must be greater than zero".to_owned());
        }
        if silence_ceiling < pulse_interval * 2 {
            let (ceiling, pulse) = (format_duration(silence_ceiling), format_duration(pulse_interval));
            return Err(format!(
                "silence_ceiling ({ceiling}) must be at least twice pulse_interval ({pulse}): one late report is not a failure"
            ));
        }
        Ok(Config {
            pulse_interval,
            silence_ceiling,
            silence_floor: default.silence_floor.min(silence_ceiling),
            relaunch_after: self.relaunch_after.unwrap_or(default.relaunch_after),
            attend_timeout,
            forget_left_after: self.forget_left_after.unwrap_or(default.forget_left_after),
            ..default
        })
    }

    fn memory_window(&self) -> Result<Duration, String> {
        let window = self.memory_window.unwrap_or(file::MEMORY_WINDOW);
        if window < MIN_MEMORY_WINDOW {
            let least = format_duration(MIN_MEMORY_WINDOW);
            return Err(format!(
                "memory_window must be at least {least}: nodes measure memory every two seconds"
            ));
        }
        Ok(window)
    }

    /// The nodes to launch.
    ///
    /// # Errors
    /// Fails if an entry is invalid, or two have the same name.
    pub fn launches(&self) -> Result<Vec<Launch>, Invalid> {
        convert(("node", "nodes to launch"), &self.node, |entry| &entry.name, LaunchEntry::launch)
    }

    /// How many calls nodes take on.
    ///
    /// # Errors
    /// Fails if a limit could never let a call through, or tenants cannot be told apart.
    fn limits(&self) -> Result<v1::CallLimits, Invalid> {
        let tenant_header = self.tenant_header.clone().unwrap_or_default();
        let limits = v1::CallLimits { tenant_header, ..Default::default() };
        if self.tenant_header.is_some() {
            Tenants::try_from(&limits).map_err(|what| format!("tenant_header: {what}"))?;
        }
        let tenant = |entry: &TenantEntry| {
            let tenant = entry.limits()?;
            if self.tenant_header.is_none() {
                let why = "needs tenant_header, the request header that names the tenant of a call";
                return Err(format!("tenant {}: {why}", entry.name));
            }
            Tenants::try_from(&v1::CallLimits { tenants: vec![tenant.clone()], ..limits.clone() })?;
            Ok(tenant)
        };
        let tenants = convert(("tenant", "tenants"), &self.tenant, |entry| &entry.name, tenant)?;
        let service = ServiceEntry::limits;
        let services = convert(("service", "services"), &self.service, |entry| &entry.name, service)?;
        let queues = convert(("queue", "queues"), &self.queue, |entry| &entry.name, QueueEntry::settings)?;
        if queues.len() > MOST_QUEUES {
            return Err(format!("queue: there can be {MOST_QUEUES} queues, not {}", queues.len()).into());
        }
        let schedules =
            convert(("schedule", "schedules"), &self.schedule, |entry| &entry.name, ScheduleEntry::schedule)?;
        if schedules.len() > MOST_SCHEDULES {
            return Err(format!(
                "schedule: there can be {MOST_SCHEDULES} schedules, not {}",
                schedules.len()
            )
            .into());
        }
        Ok(v1::CallLimits { tenants, services, queues, schedules, ..limits })
    }
}
