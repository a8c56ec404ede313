//! Why a job is in its state. Rules read [`of`], and never the sentence in `Job.why`, which is for people.
//!
//! Releases up to 0.1.1 store only the sentence, and drop the reason when they change a job. Their jobs mean the same as
//! ours. If you reword a sentence, those releases misread it after a downgrade.

use wardkeep_proto::v1::{self, JobReason, JobState};

/// What releases up to 0.1.1 have stored. This is a data format: never reword it.
const STORED_SENTENCES: [(&str, JobReason); 5] = [
    // da87370 and 6eb8194d
    ("nobody knows whether it was carried out, and it must not be repeated", JobReason::OutcomeUnknown),
    // de588106
    ("its outcome is unknown, and it must not be repeated", JobReason::OutcomeUnknown),
    // 6eb8194d and de588106
    ("it was cancelled while it ran, so it may have been carried out", JobReason::CancelledWhileRunning),
    ("its key has used up its rate", JobReason::OverKeyRate),
    ("no ready node has its method", JobReason::NoMethod),
];

/// The reason of a job that any release has stored.
pub(super) fn of(job: &v1::Job) -> JobReason {
    if job.reason() != JobReason::Unspecified {
        return job.reason();
    }
    if let Some((_, reason)) = STORED_SENTENCES.iter().find(|(sentence, _)| *sentence == job.why) {
        return *reason;
    }

    // da87370 did not note whether a job ran when it was cancelled, so any that it had sent may have. Only that release
    // ends jobs without `kept_until`.
    let is_unexplained = job.state() == JobState::Cancelled && job.why.is_empty() && job.kept_until.is_none();
    if is_unexplained && !job.repeatable && job.deliveries > 0 {
        return JobReason::CancelledWhileRunning;
    }
    JobReason::Unspecified
}

/// Gives a job a reason, and its sentence.
pub(super) fn set(job: &mut v1::Job, reason: JobReason) {
    let sentence = match reason {
        JobReason::Unspecified => "",
        JobReason::OutcomeUnknown => "its outcome is unknown, and it must not be repeated",
        JobReason::CancelledWhileRunning => "it was cancelled while it ran, so it may have been carried out",
        JobReason::OverKeyRate => "its key has used up its rate",
        JobReason::NoMethod => "no ready node has its method",
    };
    job.set_reason(reason);
    sentence.clone_into(&mut job.why);
}

/// Replaces the reason of a job by a sentence on which no rule depends.
pub(super) fn set_text(job: &mut v1::Job, sentence: impl Into<String>) {
    job.set_reason(JobReason::Unspecified);
    job.why = sentence.into();
}

pub(super) fn clear(job: &mut v1::Job) {
    set(job, JobReason::Unspecified);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_survives_another_wording_and_a_release_that_drops_the_field() {
        for (_, reason) in STORED_SENTENCES {
            let mut job = v1::Job::default();
            set(&mut job, reason);
            assert_eq!(of(&v1::Job { why: "in other words".into(), ..job.clone() }), reason);
            assert_eq!(of(&v1::Job { reason: 0, ..job }), reason);
        }
    }
}
