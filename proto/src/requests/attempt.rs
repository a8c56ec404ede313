//! What is noted about an attempt and its reply.
#![allow(missing_docs, reason = "requests.proto describes the fields")]

use std::{sync::Arc, time::Duration};

use http::HeaderValue;

use crate::{
    Error, duration,
    error::Code,
    prefix,
    v1::{self, AttemptEnding, AttemptReason},
};

/// The record of the error has the rest.
const MAX_ERROR_BYTES: usize = 200;
/// The codes that are neither a success nor the caller's mistake.
const FAILURES: [Code; 7] = [
    Code::Unknown,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
    Code::DeadlineExceeded,
    Code::ResourceExhausted,
    Code::Unimplemented,
];

/// How a request or an attempt was answered.
#[derive(Clone, Debug, Default)]
pub struct Reply {
    pub http: Option<u16>,
    pub code: Option<Code>,
    /// Its ID, and what has gone wrong.
    pub error: Option<Box<(String, String)>>,
}

impl Reply {
    pub fn set_error(&mut self, error: &Error) {
        self.code = Some(error.code());
        self.explain(error.id(), error.what());
    }

    pub fn explain(&mut self, id: &str, what: &str) {
        self.error = Some(Box::new((prefix(id, 36).to_owned(), prefix(what, MAX_ERROR_BYTES).to_owned())));
    }

    /// Whether it is neither a success nor the caller's mistake.
    pub fn is_failure(&self) -> bool {
        matches!(self.http, Some(429 | 500..)) || self.code.is_some_and(|code| FAILURES.contains(&code))
    }

    pub fn message(&self) -> v1::ReplyStatus {
        let (error_id, error) = self.error.as_deref().cloned().unwrap_or_default();
        let grpc = if self.http.is_some() { None } else { self.code.map(|code| code as i32) };
        v1::ReplyStatus { http: self.http.unwrap_or_default().into(), grpc, error_id, error }
    }
}

/// A node has given an attempt to a copy, or to a handler. Times are from the arrival of the attempt.
///
/// In a header, runs are separated by commas. Each is `COPY RELEASE BEGAN`, or `COPY RELEASE BEGAN ENDED ENDING`, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Run {
    pub copy: u64,
    pub release: u32,
    pub began: Duration,
    /// Set if the copy has given no reply.
    pub fault: Option<(Duration, AttemptEnding)>,
}

impl Run {
    /// Most runs of one attempt that are noted.
    pub const MOST: usize = 8;

    pub fn write(runs: &[Self]) -> HeaderValue {
        let mut text = Vec::with_capacity(16);
        for run in runs {
            let fault = run.fault.map(|(ended, ending)| [ended.as_micros() as u64, ending as u64]);
            for number in [run.copy, run.release.into(), run.began.as_micros() as u64]
                .iter()
                .chain(fault.iter().flatten())
            {
                text.extend_from_slice(number.format_into(&mut core::fmt::NumBuffer::new()).as_bytes());
                text.push(b' ');
            }
            text.pop();
            text.push(b',');
        }
        text.pop();
        HeaderValue::from_bytes(&text).unwrap_or(HeaderValue::from_static(""))
    }

    pub fn read(header: &HeaderValue) -> Option<Vec<Self>> {
        let read = |text: &str| {
            let mut numbers = text.split_ascii_whitespace().map_while(|number| number.parse::<u64>().ok());
            let copy = numbers.next()?;
            let release = numbers.next()?.try_into().ok()?;
            let began = Duration::from_micros(numbers.next()?);
            let ended = numbers.next().map(Duration::from_micros);
            let ending = numbers.next().and_then(|number| i32::try_from(number).ok()?.try_into().ok());
            Some(Self { copy, release, began, fault: ended.zip(ending) })
        };
        let mut runs = Vec::with_capacity(1);
        for text in header.to_str().ok()?.split_terminator(',').take(Self::MOST) {
            runs.push(read(text)?);
        }
        Some(runs)
    }
}

/// What a client has sent to one member.
#[derive(Clone, Debug, Default)]
pub struct Attempt {
    pub number: u32,
    pub reason: AttemptReason,
    pub member: Option<Arc<str>>,
    pub started_after: Duration,
    pub took: Duration,
    pub ending: AttemptEnding,
    pub is_delivered: bool,
    /// By its node.
    pub would_be_limited: bool,
    pub reply: Reply,
    /// `None` unless a node has said them, or a plain server has got it twice.
    pub runs: Option<Vec<Run>>,
}

impl Attempt {
    /// The number of its messages.
    pub fn parts(&self) -> usize {
        self.runs.as_ref().map_or(1, |runs| runs.len().max(1))
    }

    /// One message for each run: to users, a node's retry at another copy is an attempt like any other.
    pub fn messages(&self) -> Vec<v1::RequestAttempt> {
        let mut rest = v1::RequestAttempt {
            number: self.number,
            reason: self.reason.into(),
            member: self.member.as_deref().unwrap_or_default().to_owned(),
            started_after: Some(duration(self.started_after)),
            took: Some(duration(self.took)),
            ending: self.ending.into(),
            delivered: self.is_delivered,
            status: Some(self.reply.message()),
            ..Default::default()
        };
        let Some(runs) = &self.runs else { return vec![rest] };
        let Some(last) = runs.last() else {
            rest.set_ending(AttemptEnding::NotBegun);
            return vec![v1::RequestAttempt { queued: rest.took, ..rest }];
        };

        let mut messages = Vec::with_capacity(runs.len());
        let mut since = Duration::ZERO;
        for (run, next) in runs.iter().zip(&runs[1..]) {
            // Without a fault, it is a canary whose reply was not good enough.
            let end = run.fault.unwrap_or((next.began, AttemptEnding::Failed));
            let earlier = v1::RequestAttempt { delivered: false, status: None, ..rest.clone() };
            messages.push(self.with_run(earlier, run, since, end));
            rest.set_reason(AttemptReason::Retry);
            since = end.0;
        }
        messages.push(self.with_run(rest, last, since, last.fault.unwrap_or((self.took, self.ending))));
        messages
    }

    fn with_run(
        &self,
        message: v1::RequestAttempt,
        run: &Run,
        since: Duration,
        (until, ending): (Duration, AttemptEnding),
    ) -> v1::RequestAttempt {
        v1::RequestAttempt {
            copy: run.copy,
            release: run.release,
            started_after: Some(duration(self.started_after + since)),
            queued: Some(duration(run.began.saturating_sub(since))),
            took: Some(duration(until.saturating_sub(since))),
            ending: ending.into(),
            ..message
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::{queued, worked};

    #[test]
    fn a_retry_of_a_node_is_an_attempt_of_its_own() {
        let header = HeaderValue::from_static("1 7 2000 5000 3,2 7 9000");
        let runs = Run::read(&header).unwrap();
        assert_eq!(Run::write(&runs), header);

        let took = Duration::from_millis(20);
        let attempt = Attempt {
            reason: AttemptReason::First,
            ending: AttemptEnding::Answered,
            took,
            runs: Some(runs),
            ..Attempt::default()
        };
        let messages = attempt.messages();
        assert_eq!(
            Vec::from_iter(messages.iter().map(|it| (
                it.copy,
                it.reason(),
                it.ending(),
                worked(it).as_millis()
            ))),
            [
                (1, AttemptReason::First, AttemptEnding::Lost, 3),
                (2, AttemptReason::Retry, AttemptEnding::Answered, 11)
            ]
        );
        assert_eq!(queued(took, &messages).as_millis(), 6);
        assert_eq!(Run::read(&HeaderValue::from_static("1 x")), None);
    }
}
