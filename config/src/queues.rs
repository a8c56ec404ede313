//! The settings of job queues: their defaults and bounds, and `[[queue]]` in a supervisor's file.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wardkeep_proto::v1::{ChangeQueueRequest, JobRate};
use wardkeep_server::wire::to_duration;

use crate::values::DurationText;

/// How many jobs of a queue run at the same time by default.
pub const CONCURRENCY: u32 = 64;

/// How often a job may fail by default. The pauses between these tries add up to more than two and a half hours.
pub const TRIES: u32 = 25;

/// Most queues. Their names are values of a label in metrics.
pub const MOST_QUEUES: usize = 200;

/// Longest name of a queue, a method or a key, in bytes.
pub const MAX_NAME_BYTES: usize = 512;

const MOST_CONCURRENT: u32 = 1_000;

const LONGEST_TIME: Duration = Duration::from_secs(366 * 86_400);

/// A `[[queue]]` in a supervisor's file.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields)]
pub struct QueueEntry {
    /// The name that jobs give as their queue.
    #[serde(skip_serializing)]
    pub(crate) name: String,
    /// Most jobs that run at a time, up to 1,000. Default: `64`.
    concurrency: Option<u32>,
    /// Most jobs that start in a period, such as `"10/s"`. Default: `"off"`.
    rate: Option<String>,
    /// Most jobs with the same key that start in a period. Default: `"off"`.
    key_rate: Option<String>,
    /// How often a job may fail before it is dead. Default: `25`.
    tries: Option<u32>,
    /// How long one try may take. Default: no limit.
    #[serde(default, with = "DurationText")]
    try_timeout: Option<Duration>,
    /// How long a job is kept after its end. Dead jobs are kept for at least 30 days. Default: `"1d"`.
    #[serde(default, with = "DurationText")]
    keep: Option<Duration>,
}

impl QueueEntry {
    pub(super) fn settings(&self) -> Result<ChangeQueueRequest, String> {
        let wrong = |what: &str| format!("queue {}: {what}", self.name.escape_debug());
        let rate = |key: &str, text: &Option<String>| {
            text.as_deref().map(rate).transpose().map_err(|why| wrong(&format!("{key}: {why}")))
        };
        for (key, is_zero) in [
            ("tries", self.tries == Some(0)),
            ("try_timeout", self.try_timeout == Some(Duration::ZERO)),
            ("keep", self.keep == Some(Duration::ZERO)),
        ] {
            if is_zero {
                return Err(wrong(&format!("{key} must be greater than zero; leave it out for the default")));
            }
        }
        let settings = ChangeQueueRequest {
            name: self.name.clone(),
            paused: None,
            concurrency: self.concurrency,
            rate: rate("rate", &self.rate)?,
            key_rate: rate("key_rate", &self.key_rate)?,
            tries: self.tries,
            timeout: self.try_timeout.map(wardkeep_proto::duration),
            keep: self.keep.map(wardkeep_proto::duration),
        };
        check(&settings).map(|()| settings).map_err(wrong)
    }
}

/// Reads `100/s`, `20/5m` or `off`.
pub fn rate(text: &str) -> Result<JobRate, String> {
    if text.trim() == "off" {
        return Ok(JobRate::default());
    }
    let (jobs, per) = text.split_once('/').ok_or("write it like 100/s or 20/5m")?;
    let jobs =
        jobs.trim().parse().ok().filter(|jobs| *jobs > 0).ok_or("it must begin with a number above 0")?;
    let one = if per.trim_start().starts_with(|c: char| c.is_ascii_digit()) { "" } else { "1" };
    match humantime::parse_duration(&format!("{one}{}", per.trim())) {
        Ok(per) if !per.is_zero() && per <= LONGEST_TIME => {
            Ok(JobRate { jobs, per: Some(wardkeep_proto::duration(per)) })
        }
        Ok(_) => Err("its period must be longer than 0, and at most a year".to_owned()),
        Err(why) => Err(format!("write its period like s or 5m ({why})")),
    }
}

/// Whether a time is absent, or between 0 and a year.
pub fn is_in_range(time: Option<prost_types::Duration>) -> bool {
    time.is_none() || to_duration(time).is_some_and(|time| time <= LONGEST_TIME)
}

/// Says what is wrong with new settings of a queue.
pub fn check(change: &ChangeQueueRequest) -> Result<(), &'static str> {
    let is_wrong = |rate: &JobRate| {
        rate.jobs > 0 && (!is_in_range(rate.per) || rate.per.unwrap_or_default() == Default::default())
    };
    Err(match change {
        it if it.name.is_empty() || it.name.len() > MAX_NAME_BYTES => {
            "the name of the queue is too short or too long"
        }
        it if it.name.contains('\0') => "the name of the queue has a NUL character",
        it if it.concurrency == Some(0) => {
            "with concurrency 0, no job would ever run; pause the queue instead"
        }
        it if it.concurrency > Some(MOST_CONCURRENT) => {
            "at most 1000 jobs of a queue can run at the same time"
        }
        it if it.rate.iter().chain(&it.key_rate).any(is_wrong) => "the period of a rate is out of range",
        it if !is_in_range(it.timeout) => "the timeout of a try must be at most a year",
        it if !is_in_range(it.keep) => "keep must be at most a year",
        _ => return Ok(()),
    })
}

/// What an edit of a `[[queue]]` changes. A key that is gone has its default again.
pub fn differences(old: Option<&ChangeQueueRequest>, new: Option<&ChangeQueueRequest>) -> ChangeQueueRequest {
    fn edited<T: PartialEq>(old: Option<T>, new: Option<T>, default: T) -> Option<T> {
        (old != new).then(|| new.unwrap_or(default))
    }
    let (old, new) = (old.cloned().unwrap_or_default(), new.cloned().unwrap_or_default());
    ChangeQueueRequest {
        name: new.name,
        paused: edited(old.paused, new.paused, false),
        concurrency: edited(old.concurrency, new.concurrency, CONCURRENCY),
        rate: edited(old.rate, new.rate, Default::default()),
        key_rate: edited(old.key_rate, new.key_rate, Default::default()),
        tries: edited(old.tries, new.tries, 0),
        timeout: edited(old.timeout, new.timeout, Default::default()),
        keep: edited(old.keep, new.keep, Default::default()),
    }
}

#[cfg(test)]
mod tests {
    use wardkeep_report::format::job_rate;

    use super::*;

    #[test]
    fn a_rate_is_read_as_it_is_shown_and_no_text_gives_one_that_cannot_work() {
        let mut dice = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let unit = 10_u64.pow(dice.u32(3..14));
            let per = Some(wardkeep_proto::duration(Duration::from_nanos(dice.u64(1..3_000) * unit)));
            let wanted = JobRate { jobs: dice.u32(1..), per };
            assert_eq!(rate(&job_rate(&wanted)), Ok(wanted));
            assert_eq!(rate(&job_rate(&wanted).replace('/', " / ")), Ok(wanted));
            let parts =
                ["0", "1", "4294967296", "99999999999999999999", "/", "/", "s", "y", "-", ".", " ", "ü"];
            let text: String = (0..dice.u8(..6)).filter_map(|_| dice.choice(parts)).collect();
            if let Ok(read) = rate(&text) {
                let change = ChangeQueueRequest { name: "q".into(), rate: Some(read), ..Default::default() };
                assert!(read.jobs > 0 && check(&change).is_ok(), "{text:?}");
            }
        }
    }
}
