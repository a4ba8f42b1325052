//! One broker with its controllers played by hand, and a property test of the lease.

use super::*;
use crate::limits::{RESTING_HEARTBEATS, SETTING_KEPT_MS, STANDBY_HEARTBEATS};
use proptest::prelude::*;

const GRACE: Millis = 600_000;
const ONE: ControllerId = ControllerId(1);
const TWO: ControllerId = ControllerId(2);
const MINE: BrokerEpoch = BrokerEpoch(7);
const REGISTERED: Input = Input::Registered { epoch: MINE, rtt_ms: 0 };

struct Broker {
    state: Lifecycle,
    now: Millis,
}

impl Broker {
    fn new() -> Self {
        Self { state: Lifecycle::new(Timers::default()), now: 10_000 }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.state.step(input, self.now, &mut effects);
        effects
    }

    fn image(&mut self, batch_no: u64, epoch: BrokerEpoch, state: BrokerState, proved: bool) -> Vec<Effect> {
        let me = Some((epoch, state, proved));
        self.step(Input::Image(ImageSummary { batch_no: BatchNo(batch_no), me, grace_ms: GRACE, wanted: true }))
    }

    fn answer(&mut self, seq: u64, committed: u64) -> Vec<Effect> {
        self.step(Input::Answer(answer(ONE, seq, committed)))
    }

    /// Waits for one interval and returns the heartbeat that is sent then.
    fn next_heartbeat(&mut self) -> Heartbeat {
        self.now += self.state.timers.broker_heartbeat_ms;
        let effects = self.step(Input::Tick);
        let heartbeat = effects.iter().find_map(|e| match e {
            Effect::Heartbeat(heartbeat) => Some(*heartbeat),
            _ => None,
        });
        heartbeat.expect("a heartbeat after every interval")
    }

    /// A broker that takes part. Its image has batch 20.
    fn active() -> Self {
        Self::with_timers(Timers::default(), REGISTERED)
    }

    fn with_timers(timers: Timers, registered: Input) -> Self {
        let mut broker = Self { state: Lifecycle::new(timers), now: 10_000 };
        broker.step(Input::Recovered);
        broker.step(registered);
        broker.step(Input::EpochStored);
        broker.step(Input::ProofTaken);
        broker.image(20, MINE, BrokerState::Active, true);
        broker.step(Input::Reconciled(BatchNo(20)));
        broker
    }
}

fn answer(controller: ControllerId, seq: u64, committed: u64) -> HeartbeatAnswer {
    let committed = BatchNo(committed);
    let renews_at = committed;
    HeartbeatAnswer {
        controller,
        seq,
        active: true,
        committed,
        renews_at,
        fenced: false,
        may_stop: false,
        rtt_ms: 0,
        error: None,
    }
}

fn lease(effects: &[Effect]) -> Option<Lease> {
    effects.iter().find_map(|e| match e {
        Effect::Lease(lease) => Some(*lease),
        _ => None,
    })
}

#[test]
fn a_broker_registers_proves_its_restart_and_is_unfenced() {
    let mut broker = Broker::new();
    assert_eq!(broker.step(Input::Tick), vec![], "the directories are not recovered yet");
    assert_eq!(broker.step(Input::Recovered), vec![Effect::Register]);
    assert_eq!(broker.step(Input::Tick), vec![], "one registration at a time");
    assert_eq!(broker.step(REGISTERED), vec![Effect::StoreEpoch(MINE)]);
    assert_eq!(broker.image(19, MINE, BrokerState::Fenced, false), vec![], "the epoch is not stored yet");
    let effects = broker.step(Input::EpochStored);
    assert!(matches!(effects[..], [Effect::Prove(MINE), Effect::Heartbeat(_)]), "{effects:?}");
    assert_eq!(broker.state.phase(), Phase::CatchingUp);
    assert_eq!(broker.step(Input::ProofTaken), vec![]);

    broker.image(20, MINE, BrokerState::Fenced, true);
    assert!(!broker.next_heartbeat().wants_unfence, "its replicas are not open yet");
    broker.step(Input::Reconciled(BatchNo(19)));
    assert!(!broker.next_heartbeat().wants_unfence, "image 20 may ask for more");
    broker.step(Input::Reconciled(BatchNo(20)));
    assert_eq!(broker.state.phase(), Phase::Waiting);
    broker.image(21, MINE, BrokerState::Fenced, true);
    let heartbeat = broker.next_heartbeat();
    assert!(heartbeat.wants_unfence, "a newer image changes nothing");
    assert_eq!((heartbeat.epoch, heartbeat.applied), (MINE, BatchNo(21)));
    broker.image(22, MINE, BrokerState::Active, true);
    assert_eq!(broker.state.phase(), Phase::Active);
    assert!(!broker.next_heartbeat().wants_unfence);
}

#[test]
fn standbys_get_few_heartbeats_until_one_goes_unanswered() {
    let mut broker = Broker::active();
    let mut heartbeat = broker.next_heartbeat();
    assert_eq!(heartbeat.only, None, "nobody has answered yet");
    let mut to_all = 0;
    for _ in 0..STANDBY_HEARTBEATS * 3 {
        broker.answer(heartbeat.seq, 20);
        heartbeat = broker.next_heartbeat();
        assert!(matches!(heartbeat.only, None | Some(ONE)));
        to_all += u64::from(heartbeat.only.is_none());
    }
    assert_eq!(to_all, 3);
    let unanswered = broker.next_heartbeat();
    assert_eq!(unanswered.only, None, "the one before it was not answered");
    broker.answer(heartbeat.seq, 20);
    assert_eq!(broker.next_heartbeat().only, None, "that was the answer to an older one");
    let last = broker.next_heartbeat();
    broker.answer(last.seq, 20);
    let standby = HeartbeatAnswer { active: false, ..answer(TWO, last.seq, 20) };
    assert_eq!(broker.step(Input::Answer(standby)), [], "a standby is no news");
    let refused = HeartbeatAnswer { active: false, ..answer(ONE, last.seq, 20) };
    let effects = broker.step(Input::Answer(refused));
    assert!(
        matches!(effects[..], [Effect::Heartbeat(Heartbeat { only: None, .. })]),
        "another controller may be active: {effects:?}"
    );
    assert_eq!(broker.step(Input::Answer(refused)), [], "once");
}

#[test]
fn a_reopened_stream_gets_a_heartbeat_at_once() {
    let mut broker = Broker::active();
    let heartbeat = broker.next_heartbeat();
    broker.answer(heartbeat.seq, 20);
    let heartbeat = broker.next_heartbeat();
    broker.answer(heartbeat.seq, 20);
    let effects = broker.step(Input::Connected);
    assert!(matches!(effects[..], [Effect::Heartbeat(Heartbeat { only: None, .. })]), "{effects:?}");
}

#[test]
fn a_broker_that_cannot_lead_sends_fewer_heartbeats_while_they_are_answered() {
    let mut broker = Broker::active();
    let interval = broker.state.timers.broker_heartbeat_ms;
    let image = |no, wanted| {
        let me = Some((MINE, BrokerState::Active, true));
        Input::Image(ImageSummary { batch_no: BatchNo(no), me, grace_ms: GRACE, wanted })
    };
    broker.step(image(21, false));
    let sent = broker.next_heartbeat();
    let at = broker.now;
    assert_eq!(broker.state.next_deadline(), Some(at + interval), "the last one is not answered yet");
    broker.answer(sent.seq, 21);
    assert_eq!(broker.state.next_deadline(), Some(at + RESTING_HEARTBEATS * interval));
    broker.now = at + interval;
    assert_eq!(broker.step(Input::Tick), []);
    let effects = broker.step(image(22, true));
    assert!(matches!(effects[..], [Effect::Heartbeat(_)]), "it may lead now and needs its lease: {effects:?}");
    assert_eq!(broker.state.next_deadline(), Some(broker.now + interval));
    let lease = broker.state.lease();
    assert!(lease.valid_until > broker.now, "it still has one: {lease:?}");
}

#[test]
fn a_fenced_broker_asks_to_be_unfenced_once_its_replicas_follow_the_image() {
    let mut broker = Broker::active();
    broker.image(30, MINE, BrokerState::Fenced, true);
    assert!(!broker.next_heartbeat().wants_unfence);
    broker.step(Input::Reconciled(BatchNo(30)));
    assert!(broker.next_heartbeat().wants_unfence);
}

#[test]
fn only_a_broker_whose_image_shows_its_proved_registration_asks_to_be_unfenced() {
    let cases = [
        ("another registration", BrokerEpoch(6), BrokerState::Fenced, true, false),
        ("not proved", MINE, BrokerState::Fenced, false, false),
        ("fenced and proved", MINE, BrokerState::Fenced, true, true),
        ("not fenced at all", MINE, BrokerState::Active, true, false),
    ];
    for (what, epoch, state, proved, wanted) in cases {
        let mut broker = Broker::new();
        broker.step(Input::Recovered);
        broker.step(REGISTERED);
        broker.step(Input::EpochStored);
        broker.image(20, epoch, state, proved);
        broker.step(Input::Reconciled(BatchNo(20)));
        assert_eq!(broker.next_heartbeat().wants_unfence, wanted, "{what}");
    }
}

#[test]
fn no_heartbeat_and_no_proof_before_the_epoch_is_durable() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    broker.step(REGISTERED);
    broker.now += 5_000;
    assert_eq!(broker.step(Input::Tick), vec![]);
}

#[test]
fn the_lease_runs_from_the_send_time_not_from_the_answer() {
    let mut broker = Broker::active();
    let seq = broker.next_heartbeat().seq;
    let sent = broker.now;
    broker.now += 300;
    let until = sent + broker.state.timers.lease_ms;
    assert_eq!(
        lease(&broker.answer(seq, 20)),
        Some(Lease { valid_from: sent, valid_until: until, grace_until: until + GRACE })
    );
}

#[test]
fn the_lease_waits_for_the_batch_number_in_the_answer() {
    let mut broker = Broker::active();
    let seq = broker.next_heartbeat().seq;
    let sent = broker.now;
    assert_eq!(lease(&broker.answer(seq, 22)), None, "batch 22 may make another broker leader");
    assert_eq!(lease(&broker.image(21, MINE, BrokerState::Active, true)), None);
    broker.now += 100;
    let granted = lease(&broker.image(22, MINE, BrokerState::Active, true));
    assert_eq!(granted.map(|l| l.valid_until), Some(sent + broker.state.timers.lease_ms));
}

#[test]
fn an_answer_that_names_a_batch_that_is_never_committed_does_not_change_the_feed() {
    let mut broker = Broker::active();
    let seq = broker.next_heartbeat().seq;
    let given = HeartbeatAnswer { renews_at: BatchNo(21), ..answer(ONE, seq, 20) };
    assert_eq!(lease(&broker.step(Input::Answer(given))), None, "batch 21 may make another broker leader");
    let seq = broker.next_heartbeat().seq;
    assert!(lease(&broker.answer(seq, 20)).is_some(), "it was not committed, so the next answer does not name it");
    for _ in 0..100 {
        broker.now += 100;
        let seq = broker.next_heartbeat().seq;
        broker.answer(seq, 20);
        assert!(!broker.step(Input::Tick).contains(&Effect::ChangeFeedSource), "the feed is not behind");
    }
}

/// This broker is configured for a lease of 2,000 ms, but controllers fence by their own settings.
#[test]
fn no_lease_is_longer_than_any_controller_allows_even_before_that_one_is_active() {
    let allowed = |rtt| Timers::from_rtt(rtt).lease_ms;
    let mut broker = Broker::with_timers(Timers::from_rtt(100), Input::Registered { epoch: MINE, rtt_ms: 20 });
    let says = |controller, active, seq, rtt_ms| HeartbeatAnswer { active, rtt_ms, ..answer(controller, seq, 20) };
    let seq = broker.next_heartbeat().seq;
    let granted = lease(&broker.answer(seq, 20)).expect("the registration was answered by a controller with 20 ms");
    assert_eq!(granted.valid_until, broker.now + allowed(20));

    let seq = broker.next_heartbeat().seq;
    let sent = broker.now;
    broker.step(Input::Answer(says(ONE, true, seq, 50)));
    assert_eq!(broker.state.lease().valid_until, sent + allowed(50), "the active controller's setting replaces it");
    let effects = broker.step(Input::Answer(says(TWO, false, seq, 1)));
    assert_eq!(lease(&effects).map(|l| l.valid_until), Some(sent + allowed(1)), "a standby may take over at any time");
    assert_eq!(lease(&effects).map(|l| l.grace_until - l.valid_until), Some(GRACE));
    assert!(broker.state.next_deadline() <= Some(sent + allowed(1)), "heartbeats come before such a lease is over");

    let seq = broker.next_heartbeat().seq;
    broker.step(Input::Answer(says(TWO, true, seq, 1)));
    assert_eq!(broker.state.lease().valid_until, broker.now + allowed(1));
    let seq = broker.next_heartbeat().seq;
    broker.step(Input::Answer(says(TWO, true, seq, 500)));
    broker.step(Input::Answer(says(ONE, false, seq, 500)));
    assert_eq!(broker.state.lease().valid_until, broker.now + allowed(50), "a lease that was granted does not grow");
    let seq = broker.next_heartbeat().seq;
    broker.step(Input::Answer(says(TWO, true, seq, 500)));
    assert_eq!(
        broker.state.lease().valid_until,
        broker.now + allowed(100),
        "not more than this broker is configured for"
    );
}

#[test]
fn the_setting_of_a_controller_counts_until_it_was_removed_for_a_while() {
    let lease_ms = |broker: &Broker| broker.state.timers.lease_ms;
    let [long, short] = [100, 1].map(|rtt| Timers::from_rtt(rtt).lease_ms);
    let mut broker = Broker::with_timers(Timers::from_rtt(100), REGISTERED);
    let says = |controller, active, rtt_ms| HeartbeatAnswer { active, rtt_ms, ..answer(controller, 0, 20) };
    broker.step(Input::Answer(says(TWO, false, 1)));
    let after_voters = |broker: &mut Broker, voters: &[ControllerId]| {
        broker.now += SETTING_KEPT_MS / 2 + 1;
        broker.state.voters(&voters.iter().copied().collect(), broker.now, &mut Vec::new());
        lease_ms(broker)
    };
    for _ in 0..4 {
        assert_eq!(after_voters(&mut broker, &[ONE, TWO]), short, "it is silent, but a voter");
    }
    for _ in 0..4 {
        assert_eq!(
            after_voters(&mut broker, &[ONE]),
            short,
            "the voter that is left may be the same one at another address"
        );
    }
    broker.step(Input::Answer(says(ONE, true, 200)));
    assert_eq!(after_voters(&mut broker, &[ONE]), long);
    broker.step(Input::Answer(says(TWO, false, 1)));
    assert_eq!(after_voters(&mut broker, &[ONE]), short, "it answers, so it may be a voter again");
    assert_eq!(after_voters(&mut broker, &[ONE]), long);
}

#[test]
fn an_answer_that_comes_after_a_whole_lease_grants_nothing() {
    let mut broker = Broker::active();
    let seq = broker.next_heartbeat().seq;
    broker.now += broker.state.timers.lease_ms;
    assert_eq!(lease(&broker.answer(seq, 20)), None);
}

#[test]
fn only_unfenced_answers_of_the_active_controller_renew() {
    let spoilt: [fn(&mut HeartbeatAnswer); 4] =
        [|a| a.active = false, |a| a.fenced = true, |a| a.error = Some(ErrorCode::NotController), |a| a.seq += 1_000];
    for spoil in spoilt {
        let mut broker = Broker::active();
        let mut given = answer(ONE, broker.next_heartbeat().seq, 20);
        spoil(&mut given);
        assert_eq!(lease(&broker.step(Input::Answer(given))), None, "{given:?}");
        assert_eq!(broker.state.lease(), Lease::NONE);
    }
}

#[test]
fn a_late_answer_to_an_older_heartbeat_shortens_nothing() {
    let mut broker = Broker::active();
    let (first, second) = (broker.next_heartbeat().seq, broker.next_heartbeat().seq);
    broker.answer(second, 20);
    let held = broker.state.lease();
    assert_eq!(broker.answer(first, 20), vec![]);
    assert_eq!(broker.state.lease(), held);
}

#[test]
fn being_fenced_takes_the_lease_and_older_answers_do_not_bring_it_back() {
    let mut broker = Broker::active();
    let (first, second) = (broker.next_heartbeat().seq, broker.next_heartbeat().seq);
    broker.answer(first, 20);
    assert_eq!(lease(&broker.image(21, MINE, BrokerState::Fenced, true)), Some(Lease::NONE));
    assert_eq!(lease(&broker.answer(second, 20)), None, "this answer is older");
    let third = broker.next_heartbeat().seq;
    assert_eq!(lease(&broker.answer(third, 22)), None);
    assert!(lease(&broker.image(22, MINE, BrokerState::Active, true)).is_some(), "batch 22 has unfenced it");
}

#[test]
fn a_shorter_grace_holds_at_once() {
    let mut broker = Broker::active();
    let seq = broker.next_heartbeat().seq;
    broker.answer(seq, 20);
    let me = Some((MINE, BrokerState::Active, true));
    let effects = broker.step(Input::Image(ImageSummary { batch_no: BatchNo(21), me, grace_ms: 0, wanted: true }));
    assert_eq!(lease(&effects).map(|l| l.grace_until - l.valid_until), Some(0));
}

/// After a power failure, a topic may be created while the dead process still counts as active. A proof from an older image
/// would omit its partitions, and the broker would leave their ISRs and ELRs. If all replicas did so, none could lead.
#[test]
fn the_proof_waits_for_an_image_with_the_registration() {
    let mut broker = Broker::new();
    broker.image(18, BrokerEpoch(MINE.0 - 1), BrokerState::Active, true);
    broker.step(Input::Recovered);
    broker.step(REGISTERED);
    let effects = broker.step(Input::EpochStored);
    assert!(matches!(effects[..], [Effect::Heartbeat(_)]), "{effects:?}");
    assert!(broker.state.next_deadline() > Some(broker.now), "it does not spin while it waits");
    assert_eq!(broker.image(19, BrokerEpoch(MINE.0 - 1), BrokerState::Active, true), []);
    assert_eq!(broker.image(20, MINE, BrokerState::Fenced, false), [Effect::Prove(MINE)]);
}

#[test]
fn the_proof_is_sent_again_until_the_image_shows_it() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    broker.step(REGISTERED);
    broker.image(19, MINE, BrokerState::Fenced, false);
    broker.step(Input::EpochStored);
    broker.step(Input::ProofFailed(ErrorCode::NotController));
    broker.now += PROOF_RETRY_MS;
    assert!(broker.step(Input::Tick).contains(&Effect::Prove(MINE)));
    broker.step(Input::ProofTaken);
    let seq = broker.next_heartbeat().seq;
    let effects = broker.answer(seq, 1);
    assert!(effects.contains(&Effect::Prove(MINE)), "a new active controller may not have it: {effects:?}");
    broker.step(Input::ProofTaken);
    broker.now += broker.state.timers.session_timeout_ms;
    assert!(broker.step(Input::Tick).contains(&Effect::Prove(MINE)), "the image does not show it");
    broker.step(Input::ProofTaken);
    broker.image(20, MINE, BrokerState::Fenced, true);
    broker.now += 60_000;
    assert!(!broker.step(Input::Tick).contains(&Effect::Prove(MINE)));
}

#[test]
fn a_replaced_process_stops_however_it_learns_of_it() {
    let replaced = vec![Effect::Fatal(FatalReason::Replaced { mine: Some(MINE) })];
    let mut broker = Broker::active();
    assert_eq!(broker.image(30, BrokerEpoch(8), BrokerState::Fenced, false), replaced);
    let mut broker = Broker::active();
    let stale = HeartbeatAnswer { error: Some(ErrorCode::StaleBrokerEpoch), ..answer(TWO, 1, 30) };
    assert_eq!(broker.step(Input::Answer(stale)), replaced);
    assert_eq!(broker.step(Input::Tick), vec![], "and does nothing more");
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    broker.image(30, BrokerEpoch(8), BrokerState::Active, true);
    let effects = broker.step(REGISTERED);
    assert_eq!(effects.last(), Some(&replaced[0]), "another process registered before the answer arrived");
}

#[test]
fn registration_is_retried_where_that_can_help() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    assert_eq!(broker.step(Input::RegisterFailed(ErrorCode::NotController)), vec![]);
    broker.now += REGISTER_RETRY_MS;
    assert_eq!(broker.step(Input::Tick), vec![Effect::Register]);
    let refused = |code| Effect::Fatal(FatalReason::Refused(code));
    let wrong = broker.step(Input::RegisterFailed(ErrorCode::WrongCluster));
    assert_eq!(wrong, vec![refused(ErrorCode::WrongCluster)]);
}

#[test]
fn a_broker_does_not_wait_for_controllers_that_have_lost_changes() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    let effects = broker.step(Input::RegisterFailed(ErrorCode::RefusedBySafetyRule));
    assert_eq!(effects, vec![Effect::Fatal(FatalReason::LostChanges)]);
}

#[test]
fn a_registration_refused_as_stale_is_made_again_however_often() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    for _ in 0..100 {
        assert_eq!(
            broker.step(Input::RegisterFailed(ErrorCode::StaleBrokerView)),
            vec![],
            "the image may be newer after a pause"
        );
        broker.now += REGISTER_RETRY_MS;
        assert_eq!(broker.step(Input::Tick), vec![Effect::Register]);
    }
    broker.step(REGISTERED);
    let late = broker.step(Input::RegisterFailed(ErrorCode::StaleBrokerView));
    assert_eq!(late, vec![], "a late answer to a copy of the request changes nothing");
    assert_eq!(broker.state.epoch(), Some(MINE));
}

#[test]
fn a_predecessor_with_another_disk_is_given_a_session_to_end() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    let duplicate = Input::RegisterFailed(ErrorCode::DuplicateBroker);
    let until = broker.now + broker.state.timers.session_timeout_ms;
    while broker.now < until {
        assert_eq!(broker.step(duplicate), vec![]);
        broker.now += REGISTER_RETRY_MS;
        assert_eq!(broker.step(Input::Tick), vec![Effect::Register]);
    }
    let refused = Effect::Fatal(FatalReason::Refused(ErrorCode::DuplicateBroker));
    assert_eq!(broker.step(duplicate), vec![refused], "the other process is alive");
}

#[test]
fn a_shutdown_ends_by_the_answer_to_a_heartbeat_that_asked_for_it() {
    let mut broker = Broker::active();
    let before = broker.next_heartbeat().seq;
    let effects = broker.step(Input::Stop);
    assert!(matches!(effects[..], [Effect::Heartbeat(Heartbeat { wants_shutdown: true, .. })]), "{effects:?}");
    let may_stop = |seq| Input::Answer(HeartbeatAnswer { may_stop: true, ..answer(ONE, seq, 20) });
    assert!(!broker.step(may_stop(before)).contains(&Effect::Stopped { released: true }));
    let seq = broker.next_heartbeat().seq;
    assert!(broker.step(may_stop(seq)).contains(&Effect::Stopped { released: true }));
    assert_eq!(broker.state.phase(), Phase::Stopped);
}

#[test]
fn a_shutdown_ends_after_its_patience_and_without_a_registration_at_once() {
    let mut broker = Broker::active();
    broker.step(Input::Stop);
    broker.now += STOP_PATIENCE_MS;
    assert!(broker.step(Input::Tick).contains(&Effect::Stopped { released: false }));
    let mut broker = Broker::new();
    assert_eq!(broker.step(Input::Stop), vec![Effect::Stopped { released: true }]);
}

#[test]
fn a_feed_that_stays_behind_is_changed_one_that_follows_is_not() {
    let mut broker = Broker::active();
    let timeout = broker.state.timers.session_timeout_ms;
    let seq = broker.next_heartbeat().seq;
    broker.answer(seq, 25);
    broker.now += timeout - 1;
    assert!(!broker.step(Input::Tick).contains(&Effect::ChangeFeedSource));
    broker.image(25, MINE, BrokerState::Active, true);
    broker.now += timeout;
    assert!(!broker.step(Input::Tick).contains(&Effect::ChangeFeedSource), "it caught up in time");
    let seq = broker.next_heartbeat().seq;
    broker.answer(seq, 40);
    broker.image(39, MINE, BrokerState::Active, true);
    broker.now += timeout;
    assert!(broker.step(Input::Tick).contains(&Effect::ChangeFeedSource));
}

#[test]
fn a_broker_that_is_cut_off_from_the_active_controller_follows_a_standby_that_is_not() {
    let mut broker = Broker::active();
    let timeout = broker.state.timers.session_timeout_ms;
    let seq = broker.next_heartbeat().seq;
    broker.answer(seq, 20);
    let standby = |id, committed| Input::Answer(HeartbeatAnswer { active: false, ..answer(id, seq, committed) });
    let (beside, third_site) = (TWO, ControllerId(3));
    broker.now += timeout;
    broker.step(standby(beside, 20));
    broker.now += timeout;
    assert!(!broker.step(Input::Tick).contains(&Effect::ChangeFeedSource), "nobody has more");

    broker.step(standby(third_site, 23));
    broker.step(standby(beside, 21));
    broker.now += timeout;
    assert!(broker.step(Input::Tick).contains(&Effect::ChangeFeedSource));
    assert_eq!(broker.state.controller_ahead(), Some(third_site));
    broker.image(23, MINE, BrokerState::Fenced, true);
    assert_eq!(broker.state.controller_ahead(), None);
}

#[test]
fn a_feed_that_stays_behind_is_changed_before_a_registration_too() {
    let mut broker = Broker::new();
    broker.step(Input::Recovered);
    broker.step(Input::ActiveControllerAt(BatchNo(168)));
    let timeout = broker.state.timers.session_timeout_ms;
    assert_eq!(broker.state.next_deadline(), Some(broker.now + timeout));
    broker.step(Input::Image(ImageSummary { batch_no: BatchNo(12), me: None, grace_ms: GRACE, wanted: true }));
    broker.now += timeout - 1;
    assert_eq!(broker.step(Input::Tick), []);
    broker.now += 1;
    assert_eq!(broker.step(Input::Tick), [Effect::ChangeFeedSource]);
    broker.step(Input::ActiveControllerAt(BatchNo(169)));
    broker.step(Input::Image(ImageSummary { batch_no: BatchNo(169), me: None, grace_ms: GRACE, wanted: true }));
    broker.now += timeout;
    assert_eq!(broker.step(Input::Tick), [], "it has caught up");
}

#[test]
fn the_next_deadline_is_when_something_is_due() {
    let mut broker = Broker::active();
    let at = broker.state.next_deadline().expect("heartbeats never end");
    broker.now = at;
    assert!(broker.step(Input::Tick).iter().any(|e| matches!(e, Effect::Heartbeat(_))));
    assert_eq!(broker.state.next_deadline(), Some(at + broker.state.timers.broker_heartbeat_ms));
}

#[derive(Debug, Clone)]
enum Event {
    Heartbeat,
    Answer { back: u64, ahead: u64, controller: u32, fenced: bool },
    Apply { by: u64, fenced: bool },
    Wait(Millis),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => Just(Event::Heartbeat),
        4 => (0u64..6, 0u64..4, 1u32..4, proptest::bool::weighted(0.1))
            .prop_map(|(back, ahead, controller, fenced)| Event::Answer { back, ahead, controller, fenced }),
        2 => (0u64..4, proptest::bool::weighted(0.1)).prop_map(|(by, fenced)| Event::Apply { by, fenced }),
        2 => (1u64..300).prop_map(Event::Wait),
    ]
}

proptest! {
    /// A valid lease comes from an answered heartbeat that is no older than a lease, and whose batch is applied.
    #[test]
    fn a_held_lease_has_an_applied_answer_behind_it(events in proptest::collection::vec(event(), 1..200)) {
        let mut broker = Broker::active();
        let (mut sent, mut granted) = (std::collections::BTreeMap::new(), Vec::new());
        let (mut applied, mut committed) = (20, 20);
        for event in events {
            match event {
                Event::Heartbeat => {
                    let heartbeat = broker.next_heartbeat();
                    sent.insert(heartbeat.seq, broker.now);
                }
                Event::Answer { back, ahead, controller, fenced } => {
                    let Some((seq, at)) = sent.iter().rev().nth(back as usize).map(|(s, a)| (*s, *a)) else { continue };
                    committed = committed.max(applied) + ahead;
                    let given = HeartbeatAnswer { fenced, ..answer(ControllerId(controller), seq, committed) };
                    broker.step(Input::Answer(given));
                    if !fenced {
                        granted.push((committed, at + broker.state.timers.lease_ms));
                    }
                }
                Event::Apply { by, fenced } => {
                    applied += by;
                    let state = if fenced { BrokerState::Fenced } else { BrokerState::Active };
                    broker.image(applied, MINE, state, true);
                    if fenced {
                        prop_assert_eq!(broker.state.lease(), Lease::NONE);
                    }
                }
                Event::Wait(ms) => broker.now += ms,
            }
            let lease = broker.state.lease();
            if lease.valid_until > broker.now {
                let covered = granted.iter().any(|(no, until)| *no <= applied && *until >= lease.valid_until);
                prop_assert!(covered, "{:?} at {} applied {}", lease, broker.now, applied);
                prop_assert_eq!(lease.grace_until, lease.valid_until + GRACE);
            }
        }
    }
}

#[test]
fn a_broker_that_was_removed_from_the_cluster_waits_for_nobody_when_it_stops() {
    let mut broker = Broker::active();
    let removed = ImageSummary { batch_no: BatchNo(1_000), me: None, ..broker.state.image };
    broker.step(Input::Image(removed));
    assert!(broker.step(Input::Stop).contains(&Effect::Stopped { released: true }));
}

#[test]
fn heartbeats_fall_into_step_with_the_wall_clock_and_are_never_delayed_for_it() {
    for offset in 0..100 {
        let (mut schedule, mut now) = (HeartbeatSchedule::new(100), 10_000);
        for seq in 1..=5 {
            schedule.on_send(seq, now);
            schedule.align(now + offset);
            assert!((now + 75..=now + 100).contains(&schedule.due_at()));
            now = schedule.due_at();
        }
        assert_eq!((now + offset) % 100, if offset == 99 { 99 } else { 0 });
    }
}
