//! Cuts a leader off from one follower. Both still reach the controllers, so neither is fenced, and the leader must
//! remove the follower from the ISR after `replica.lag.max`.
//!
//! Measures the longest time without an acknowledgement of acks=all. It also checks that packets were dropped, that the
//! follower left the ISR, and that records were acknowledged after that during the network fault.

use super::Failure;
use super::net::Net;
use super::nodes::{self, check_logs};
use super::wan::WanHandle;
use crate::chaos::read_back;
use crate::chaos::workload::patient_producer;
use crate::kit::{Options, TestCluster, hold_fault, runtime};
use crate::wire;
use client::ProducerRecord;
use deploy::dev::layout::NodeName;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// Longest time without an acknowledgement: `replica.lag.max` and a second.
const GAP_MAX: Duration = Duration::from_secs(6);

/// How long the network fault lasts. In the first half the ISR shrinks, in the second the leader must carry on.
const FAULT_TIME: Duration = Duration::from_secs(12);

/// Each fault doubles the time until the follower is taken back. After more faults than this, the test would stop waiting for it.
pub const TIMES_MAX: u32 = 5;

/// The number of acknowledgements, and the longest time between two.
#[derive(Debug)]
struct Gaps {
    last: Instant,
    longest: Duration,
    acks: u64,
}

impl Gaps {
    fn new(now: Instant) -> Self {
        Self { last: now, longest: Duration::ZERO, acks: 0 }
    }

    fn acknowledged(&mut self, now: Instant) {
        self.longest = self.longest(now);
        self.last = now;
        self.acks += 1;
    }

    /// Includes the time since the last acknowledgement.
    fn longest(&self, now: Instant) -> Duration {
        self.longest.max(now.duration_since(self.last))
    }
}

fn gaps(shared: &Mutex<Gaps>) -> std::sync::MutexGuard<'_, Gaps> {
    shared.lock().expect("nobody panics while holding it")
}

/// Cuts off a follower `times` times and prints the gaps.
///
/// # Errors
/// The test itself fails, a gap is too long, or a network fault had no effect.
pub fn inner(net: u32, folder: &Path, program: &Path, times: u32) -> Result<(), Failure> {
    let net = Net::of(net);
    let _router = WanHandle::start(&net, 1)?;
    let nodes = nodes::start(&net, program, folder, Options::default());
    nodes.try_run("topic create pair --partitions 1 --replicas 3")?;
    let runtime = runtime();
    let stop = Arc::new(AtomicBool::new(false));
    let shared = Arc::new(Mutex::new(Gaps::new(Instant::now())));
    let writer = runtime.spawn(write(nodes.bootstrap(), stop.clone(), shared.clone()));
    let mut worst = Duration::ZERO;
    for time in 1..=times {
        let gap = once(time, &net, &nodes, &runtime, &shared)?;
        worst = worst.max(gap);
        nodes.pids()?;
    }
    stop.store(true, Ordering::Relaxed);
    runtime.block_on(writer).map_err(|error| error.to_string())?;
    check_logs(&nodes)?;
    println!("longest gap of acks=all {} ms, allowed {} ms", worst.as_millis(), GAP_MAX.as_millis());
    if worst > GAP_MAX { Err("the gap is longer than allowed".to_owned()) } else { Ok(()) }
}

/// Makes one network fault and returns its longest gap.
fn once(
    time: u32,
    net: &Net,
    nodes: &TestCluster,
    runtime: &Runtime,
    shared: &Mutex<Gaps>,
) -> Result<Duration, Failure> {
    let (_, partitions) = runtime.block_on(read_back::whole_topic(&nodes.bootstrap(), "pair"));
    let led = partitions.first().ok_or("no partition")?;
    let leader = NodeName::broker(led.leader_id);
    let other = *led.replicas.iter().find(|id| **id != leader.id).ok_or("no follower")?;
    let follower = NodeName::broker(other);
    let dropped = || Ok::<_, Failure>(net.dropped(leader)? + net.dropped(follower)?);
    let before = dropped()?;
    net.separate(leader, follower)?;
    *gaps(shared) = Gaps::new(Instant::now());
    hold_fault(FAULT_TIME / 2);
    let halfway = gaps(shared).acks;
    hold_fault(FAULT_TIME / 2);
    let (gap, acks) = {
        let gaps = gaps(shared);
        (gaps.longest(Instant::now()), gaps.acks)
    };
    let isr = runtime.block_on(isr_of(&led.leader));
    let dropped = dropped()? - before;
    net.drop_nothing(leader)?;
    net.drop_nothing(follower)?;
    println!(
        "{time}: {leader} cut from {follower}, {dropped} packets dropped, longest gap {} ms, {halfway} acknowledged in the \
         first half and {} in the second, ISR {isr:?}",
        gap.as_millis(),
        acks - halfway
    );
    if dropped == 0 {
        return Err("the cut took no effect: the run proves nothing".to_owned());
    }
    if acks == halfway {
        return Err(format!("nothing was acknowledged in the last {} s of the cut", (FAULT_TIME / 2).as_secs()));
    }
    if isr?.contains(&follower.id) {
        return Err(format!("{follower} is in the ISR although its leader cannot reach it"));
    }
    Ok(gap)
}

/// The ISR according to the leader.
async fn isr_of(address: &str) -> Result<Vec<u32>, Failure> {
    let routing = wire::routing(address, "pair").await?;
    let partition = routing.topics.first().and_then(|topic| topic.partitions.first());
    partition.map(|partition| partition.isr.clone()).ok_or_else(|| "no partition in the routing".to_owned())
}

/// Writes one record after the other and measures the gaps.
async fn write(bootstrap: String, stop: Arc<AtomicBool>, shared: Arc<Mutex<Gaps>>) {
    let producer = patient_producer(&bootstrap, "all");
    while !stop.load(Ordering::Relaxed) {
        let sent = producer.send(ProducerRecord::new("pair", "x").partition(0)).await;
        let Ok(delivery) = sent else { continue };
        if delivery.await.is_ok() {
            gaps(&shared).acknowledged(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_that_has_not_ended_counts() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut gaps = Gaps::new(begin);
        gaps.acknowledged(at(10));
        assert_eq!((gaps.longest(at(15)), gaps.acks), (Duration::from_millis(10), 1));
        // From here on nothing is acknowledged.
        assert_eq!(gaps.longest(at(12_010)), Duration::from_secs(12));
        gaps.acknowledged(at(4_010));
        assert_eq!(gaps.longest(at(4_011)), Duration::from_secs(4));
    }
}
