//! Predicts for how long writes pause, as a sum of the waits that follow each other.
//!
//! Each term is a figure that the cluster reports, or follows from a timer. None is fitted to measurements, so a pause that is longer than
//! predicted means that something has waited which should not, or that the machine was too busy.

use crate::promise::{Pause, Source, Term};
use crate::units::Seconds;
use std::time::Duration;

/// The timers that predictions are made of, in ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// `max.inter.dc.rtt.ms`.
    pub rtt: u64,
    /// Between a broker's heartbeats, and so between the controller's checks.
    pub heartbeat: u64,
    /// Until a silent broker is fenced.
    pub session_timeout: u64,
    /// The longest election timeout of controllers.
    pub election: u64,
    /// For which a new active controller fences nobody.
    pub takeover_quiet: u64,
    /// After which it leaves one that has not answered yet for the active controller.
    pub feed_hedge: u64,
    /// For which a broker must be unwell before it is avoided.
    pub unwell_after: u64,
    /// Between two samples of a broker's vitals.
    pub vitals_sample: u64,
    /// For which `dc failover` waits for the nodes of the lost site to answer.
    pub failover_survey: u64,
    /// Between two announcements of a new incarnation.
    pub announcement: u64,
    /// Between two checks whether a mirror has reached a cut.
    pub link_poll: u64,
    /// Between two surveys of a restore.
    pub restore_survey: u64,
    /// Between two questions of `backup restore` whether the restore is done.
    pub restore_poll: u64,
    /// Not a time: the bytes that the slowest supported network carries in a millisecond.
    pub bytes_per_ms: u64,
    /// The client's longest pause before a retry.
    pub retry_backoff: u64,
    /// After which the client takes a request for stalled, and looks for another leader.
    pub stall: u64,
    /// After which the client asks a second node for the leaders.
    pub routing_hedge: u64,
    /// Between two records that the workload sends to one partition.
    pub write_interval: u64,
}

/// How the others learn that a node has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// Its connections break.
    Killed,
    /// They do not: it is frozen or cut off.
    Silent,
}

fn term(what: &str, ms: u64, source: Source) -> Term {
    Term { what: what.to_owned(), seconds: Seconds(Duration::from_millis(ms)), source }
}

fn timed(what: &str, ms: u64) -> Term {
    term(what, ms, Source::Timers)
}

fn operator(what: &str, took: Duration) -> Term {
    Term { what: what.to_owned(), seconds: Seconds(took), source: Source::Operator }
}

fn at_most(terms: impl Into<Vec<Term>>) -> Pause {
    Pause::AtMost { terms: terms.into() }
}

impl Timers {
    /// One change of metadata that is asked for: the request, the commit, and the brokers' applying it.
    fn command(&self) -> u64 {
        3 * self.rtt
    }

    /// One that may wait for the controller's next check, as its forecast counts it.
    fn change(&self) -> u64 {
        self.heartbeat + self.command()
    }

    fn election_of_leaders(&self) -> Term {
        timed("the controller elects new leaders", self.change())
    }

    /// The client's next attempt, then round trips for the leaders, the connection, the write and its replication. The last
    /// acknowledgement before the failure may be one interval old.
    fn client(&self, failure: Failure) -> Term {
        let write = self.retry_backoff + 4 * self.rtt + self.write_interval;
        match failure {
            Failure::Killed => timed("the producer tries again, and writes", write),
            Failure::Silent => {
                timed("the producer gives up on the silent broker, and writes", self.stall + self.routing_hedge + write)
            }
        }
    }
}

/// Writes go on: no request takes so long that the client looks for another leader.
pub fn none(timers: &Timers) -> Pause {
    Pause::None { below: Seconds(Duration::from_millis(timers.stall)) }
}

/// Writes stop until what has failed is back.
pub fn stops(why: &str) -> Pause {
    Pause::UntilRepaired { why: why.to_owned() }
}

/// A rack or a data centre fails, for which `seawall dc status` has forecast this pause.
pub fn site(timers: &Timers, forecast_ms: u64, failure: Failure) -> Pause {
    if forecast_ms == 0 {
        return none(timers);
    }
    at_most([term("the pause in `seawall dc status`", forecast_ms, Source::Forecast), timers.client(failure)])
}

/// One broker fails, for which the active controller has forecast this pause.
pub fn broker(timers: &Timers, forecast_ms: u64, failure: Failure) -> Pause {
    at_most([
        term("the pause that the controller forecasts for this broker", forecast_ms, Source::Forecast),
        timers.client(failure),
    ])
}

/// A broker's disk hangs.
pub fn hanging_disk(timers: &Timers) -> Pause {
    unwell(timers, timed("the disk hangs for long enough to count", timers.unwell_after))
}

/// A broker reaches the controllers, but no other broker. The controller waits a quarter longer than for a disk, for all reports.
pub fn half_cut(timers: &Timers) -> Pause {
    unwell(timers, timed("its links are silent for long enough to count", timers.unwell_after * 5 / 4))
}

fn unwell(timers: &Timers, patience: Term) -> Pause {
    let report = timed("a heartbeat reports it", timers.vitals_sample + timers.heartbeat);
    at_most([patience, report, timers.election_of_leaders(), timers.client(Failure::Silent)])
}

/// One of two data centres fails, and `seawall dc failover` is given after `until_command`.
pub fn dc_failover(timers: &Timers, until_command: Duration, failure: Failure) -> Pause {
    let mut terms = vec![
        operator("until `dc failover` is given", until_command),
        timed("the command waits for the lost site to answer", timers.failover_survey),
        timed("a survivor becomes the active controller", 2 * timers.election + timers.takeover_quiet),
        timed("the brokers hear of it, and register again", timers.announcement + timers.change()),
    ];
    if failure == Failure::Silent {
        terms.push(timed("a restarted broker turns from a silent controller to the active one", timers.feed_hedge));
    }
    terms.extend([timers.election_of_leaders(), timers.client(failure)]);
    at_most(terms)
}

/// The owner of a link fails, and `seawall link failover` is given after `until_command`.
pub fn link_failover(timers: &Timers, until_command: Duration) -> Pause {
    at_most([
        operator("until `link failover` is given", until_command),
        timed("the mirror stores the order, surveys its logs and imports offsets: five round trips", 5 * timers.rtt),
        timed("it stops copying, rewinds and opens: three changes of metadata", 3 * timers.command()),
        timers.client(Failure::Killed),
    ])
}

/// A link is switched over between regions that are `wan` apart, there and back.
pub fn link_switchover(timers: &Timers, wan: Duration) -> Pause {
    let wan = u64::try_from(wan.as_millis()).unwrap_or(u64::MAX);
    at_most([
        timed("the mirror gets the last cut, confirms it and takes over: three round trips", wan.saturating_mul(3)),
        timed("it notices that it has all records of that cut", timers.link_poll),
        timed("one cluster closes and the other opens: four changes of metadata", 4 * timers.command()),
        timers.client(Failure::Killed),
    ])
}

/// A cluster is lost. After `until_command`, a new one begins to restore the `bytes` of its plan.
pub fn restore(timers: &Timers, until_command: Duration, bytes: u64) -> Pause {
    at_most([
        operator("until a new cluster runs and `backup restore` is given", until_command),
        timed("it begins, creates the topics and opens them: three changes of metadata", 3 * timers.change()),
        timed("it surveys the leaders three times", 3 * timers.restore_survey),
        term("it copies the bytes of its plan", bytes.div_ceil(timers.bytes_per_ms.max(1)), Source::Forecast),
        timed("the command sees the end, and the applications start", timers.restore_poll),
        timers.client(Failure::Killed),
    ])
}

/// A topic is deleted, and `seawall topic restore` is given after `until_command`.
pub fn undelete(timers: &Timers, until_command: Duration) -> Pause {
    at_most([
        operator("until `topic restore` is given", until_command),
        timed("the topic returns and gets leaders: two changes of metadata", 2 * timers.change()),
        timers.client(Failure::Killed),
    ])
}
