//! What the end of an attempt means for a batch: written, failed, or to be sent again. Attempts with an unknown outcome are repeated, or
//! every failover would lose records; such a batch is never reported as not written. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::delivery::Receipt;
use crate::error::{Effect, Error};
use crate::limits::UNKNOWN_TOPIC_PATIENCE_MS;
use crate::retry::{Backoff, Dice, Retry};
use protocol::batch::BatchError;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;

/// The attempts to deliver a batch so far.
#[derive(Debug, Clone)]
pub struct Progress {
    /// When the batch was opened.
    pub created: Millis,
    /// When it is given up.
    pub deadline: Millis,
    /// Number of attempts that ended.
    pub attempts: u32,
    /// Whether an attempt may have been written.
    pub maybe_written: bool,
    /// Whether another attempt cannot help, whatever the last refusal says.
    pub is_hopeless: bool,
    /// The last failure, as text.
    pub last_failure: Option<String>,
    unknown_topic_since: Option<Millis>,
}

impl Progress {
    /// No attempt yet.
    pub fn new(created: Millis, deadline: Millis) -> Self {
        Self {
            created,
            deadline,
            attempts: 0,
            maybe_written: false,
            is_hopeless: false,
            last_failure: None,
            unknown_topic_since: None,
        }
    }

    fn effect(&self) -> Effect {
        if self.maybe_written { Effect::Unknown } else { Effect::NotWritten }
    }

    /// The error for a batch whose deadline has passed.
    pub fn timeout(&self, now: Millis) -> Error {
        let never_sent = || "it was never sent: no leader or no producer id was known".to_owned();
        Error::Timeout {
            request: "produce",
            waited_ms: now.saturating_sub(self.created),
            effect: self.effect(),
            last: self.last_failure.clone().unwrap_or_else(never_sent),
        }
    }
}

/// How an attempt ended.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the comments on the variants say it")]
pub enum AttemptEnd {
    /// The batch was written.
    Written(Receipt),
    /// A broker refused it.
    Refused(ApiError),
    /// There was no answer. `sent`: the batch may have reached the broker.
    Lost { sent: bool, cause: String },
    /// The batch could not be built.
    Unbuildable(BatchError),
}

/// What to do with the batch.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the comments on the variants say it")]
pub enum Verdict {
    /// Delivered.
    Written(Receipt),
    /// Failed for good. `effect`: whether it may have been written.
    Failed { effect: Effect, error: Error },
    /// Send it again at this time.
    Retry(Millis),
}

/// If the attempt failed because the batch is too large: the size that the topic accepts, in bytes, or 0 if it is not known.
pub fn size_limit(end: &AttemptEnd) -> Option<usize> {
    match end {
        AttemptEnd::Unbuildable(BatchError::TooLarge { limit, .. }) => Some(*limit),
        AttemptEnd::Refused(error) if error.code == ErrorCode::MessageTooLarge => {
            let digits = error.limit.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
            Some(digits.parse().unwrap_or(0))
        }
        _ => None,
    }
}

/// Decides what follows from the end of an attempt. `node` is the broker's name for error messages.
pub fn judge(
    progress: &mut Progress,
    end: AttemptEnd,
    node: &str,
    now: Millis,
    backoff: Backoff,
    dice: &mut Dice,
) -> Verdict {
    progress.attempts += 1;
    let (cause, refusal) = match end {
        AttemptEnd::Written(receipt) => return Verdict::Written(receipt),
        AttemptEnd::Unbuildable(error) => {
            let error = Error::Batch { context: "batch to send".to_owned(), error };
            return Verdict::Failed { effect: progress.effect(), error };
        }
        AttemptEnd::Lost { sent, cause } => {
            progress.maybe_written |= sent;
            (cause, None)
        }
        AttemptEnd::Refused(error) => {
            progress.maybe_written |= Effect::of(error.code) == Effect::Unknown;
            (error.to_string(), Some(error))
        }
    };
    progress.last_failure = Some(format!("{node}: {cause}"));
    if let Some(error) = refusal
        && (progress.is_hopeless || is_final(progress, &error, now))
    {
        let error = Error::Refused { request: "produce", node: node.to_owned(), error: Box::new(error) };
        return Verdict::Failed { effect: progress.effect(), error };
    }
    match backoff.next(progress.attempts, now, progress.deadline, dice) {
        Retry::At(at) => Verdict::Retry(at),
        Retry::Stop => Verdict::Failed { effect: progress.effect(), error: progress.timeout(now) },
    }
}

/// Whether another attempt cannot help. A broker that does not know a topic may only lag behind, so that error counts after a while.
fn is_final(progress: &mut Progress, error: &ApiError, now: Millis) -> bool {
    match error.code {
        ErrorCode::UnknownTopic | ErrorCode::UnknownPartition => {
            let since = *progress.unknown_topic_since.get_or_insert(now);
            now.saturating_sub(since) >= UNKNOWN_TOPIC_PATIENCE_MS
        }
        code => {
            progress.unknown_topic_since = None;
            code.next() == Next::GiveUp
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BACKOFF: Backoff = Backoff { first_ms: 10, max_ms: 200 };

    fn run(progress: &mut Progress, end: AttemptEnd, now: Millis) -> Verdict {
        judge(progress, end, "broker 1", now, BACKOFF, &mut Dice::new(1))
    }

    fn refused(code: ErrorCode) -> AttemptEnd {
        AttemptEnd::Refused(ApiError::new(code, "no"))
    }

    #[test]
    fn an_error_that_no_retry_can_fix_fails_the_batch_at_once() {
        let mut progress = Progress::new(0, 1_000);
        let verdict = run(&mut progress, refused(ErrorCode::MessageTooLarge), 5);
        assert!(matches!(verdict, Verdict::Failed { effect: Effect::NotWritten, error: Error::Refused { .. } }));
    }

    #[test]
    fn an_error_about_the_size_contains_the_largest_size() {
        let broker = |limit: &str| {
            size_limit(&AttemptEnd::Refused(ApiError::bad(ErrorCode::MessageTooLarge, "batch", 9_000, limit)))
        };
        assert_eq!((broker("5000 bytes"), broker("5000"), broker("")), (Some(5_000), Some(5_000), Some(0)));
        let built = AttemptEnd::Unbuildable(BatchError::TooLarge { size: 9, limit: 7 });
        assert_eq!((size_limit(&built), size_limit(&refused(ErrorCode::DiskFull))), (Some(7), None));
    }

    #[test]
    fn a_lost_answer_makes_every_later_failure_unknown() {
        let mut progress = Progress::new(0, 1_000);
        assert!(matches!(
            run(&mut progress, AttemptEnd::Lost { sent: true, cause: "reset".into() }, 5),
            Verdict::Retry(_)
        ));
        let verdict = run(&mut progress, refused(ErrorCode::MessageTooLarge), 6);
        assert!(matches!(verdict, Verdict::Failed { effect: Effect::Unknown, .. }));
    }

    #[test]
    fn retries_end_at_the_delivery_deadline() {
        let mut progress = Progress::new(0, 100);
        assert!(matches!(run(&mut progress, refused(ErrorCode::NotLeader), 5), Verdict::Retry(6..=15)));
        let Verdict::Failed { effect, error } = run(&mut progress, refused(ErrorCode::NotLeader), 99) else {
            panic!("a retry past the deadline");
        };
        assert_eq!(effect, Effect::NotWritten);
        assert_eq!(error.to_string(), "produce: no success within 99 ms; last failure: broker 1: NotLeader: no");
    }

    #[test]
    fn a_batch_for_an_unknown_topic_fails_after_a_while() {
        let mut progress = Progress::new(0, 100_000);
        assert!(matches!(run(&mut progress, refused(ErrorCode::UnknownTopic), 50_000), Verdict::Retry(_)));
        assert!(matches!(run(&mut progress, refused(ErrorCode::NotLeader), 51_000), Verdict::Retry(_)));
        assert!(matches!(run(&mut progress, refused(ErrorCode::UnknownTopic), 60_000), Verdict::Retry(_)));
        let late = 60_000 + UNKNOWN_TOPIC_PATIENCE_MS;
        assert!(matches!(run(&mut progress, refused(ErrorCode::UnknownTopic), late), Verdict::Failed { .. }));
    }

    proptest! {
        /// Whatever happens, once the effect of one attempt was unknown, the batch is not reported as not written.
        #[test]
        fn a_possible_write_is_never_reported_as_not_written(ends in prop::collection::vec((0_usize..ErrorCode::ALL.len() + 2, 0_u64..50), 1..30)) {
            let mut progress = Progress::new(0, 500);
            let (mut now, mut possible) = (0, false);
            for (which, pause) in ends {
                now += pause;
                let end = match ErrorCode::ALL.get(which) {
                    Some(code) => {
                        possible |= Effect::of(*code) == Effect::Unknown;
                        refused(*code)
                    }
                    None => {
                        let sent = which == ErrorCode::ALL.len();
                        possible |= sent;
                        AttemptEnd::Lost { sent, cause: String::new() }
                    }
                };
                match run(&mut progress, end, now) {
                    Verdict::Failed { effect, .. } => {
                        prop_assert_eq!(effect == Effect::Unknown, possible);
                        break;
                    }
                    Verdict::Retry(at) => prop_assert!(at > now && at < 500),
                    Verdict::Written(_) => prop_assert!(false, "nothing was written"),
                }
            }
        }
    }
}
