//! The work that the servers of a run have done, in one file that outlives them.
//!
//! Each attempt has a line: the number of its call, and when its work began and ended, in seconds since 1970.

use std::{
    collections::HashMap,
    fs::File,
    io::Write as _,
    time::{SystemTime, UNIX_EPOCH},
};

/// An attempt that has a worker. Its line is written when this is dropped, so a cancelled one counts, too.
pub(super) struct Working<'a> {
    log: &'a File,
    call: u64,
    began: f64,
}

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

impl<'a> Working<'a> {
    pub(super) fn begin(log: &'a File, call: u64) -> Self {
        Self { log, call, began: now() }
    }
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        // One write, so that the lines of several servers do not mix.
        _ = self.log.write_all(format!("{} {} {}\n", self.call, self.began, now()).as_bytes());
    }
}

/// The time of work on further attempts, as a percentage of that on first attempts.
pub(super) fn extra_percent(log: &str) -> f64 {
    let mut calls = HashMap::<&str, Vec<(f64, f64)>>::new();
    for line in log.lines() {
        if let [call, began, ended] = Vec::from_iter(line.split(' '))[..]
            && let (Ok(began), Ok(ended)) = (began.parse(), ended.parse())
        {
            calls.entry(call).or_default().push((began, ended));
        }
    }
    let (mut first, mut further) = (0.0, 0.0);
    for attempts in calls.values_mut() {
        attempts.sort_by(|one, other| one.0.total_cmp(&other.0));
        let mut times = attempts.iter().map(|(began, ended)| ended - began);
        first += times.next().unwrap_or_default();
        further += times.sum::<f64>();
    }
    further * 100.0 / first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_is_a_further_one_if_another_of_its_call_began_earlier() {
        assert_eq!(extra_percent("1 12 13\n1 10 13\n2 11 12\n"), 25.0);
        assert_eq!(extra_percent("1 10 13\n2 11 12\n"), 0.0);
    }
}
