//! `seawall bench elections`: counts leader elections of the controllers while all processors are busy. No controller fails, so there should be
//! none.

use super::error::BenchError;
use super::goals::{Bound, Goal};
use super::target::{Target, create_topic, runtime, say, wait_for};
use crate::dev::discovery::ClusterDir;
use crate::limits;
use clap::{Args, value_parser};
use client::admin::wire;
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(super) struct ElectionsArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    /// Length of the test
    #[arg(long, default_value_t = 600, value_name = "S", value_parser = value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Number of threads that keep processors busy [default: the number of processors]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(..=1024))]
    threads: Option<u64>,
}

pub(super) fn run(target: &Target, args: &ElectionsArgs) -> Result<Vec<Goal>, BenchError> {
    let processors = || std::thread::available_parallelism().map_or(1, |processors| processors.get() as u64);
    let threads = args.threads.unwrap_or_else(processors);
    let over = AtomicBool::new(false);
    let observed = std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| compute(&over));
        }
        let observed = runtime().and_then(|runtime| wait_for(&runtime, watch(target, args.seconds)));
        over.store(true, Ordering::Relaxed);
        observed
    });
    let (elections, longest) = observed?;
    let what = format!("elections that nobody caused, {} s beside {threads} busy threads", args.seconds);
    Ok(vec![
        Goal::new(what, elections as f64, "", Some(Bound::AtMost(0.0))),
        Goal::new("longest wait for a committed fact meanwhile", longest.as_secs_f64() * 1000.0, "ms", None),
    ])
}

fn compute(over: &AtomicBool) {
    let mut number = 1_u64;
    while !over.load(Ordering::Relaxed) {
        number = black_box(number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    }
}

/// Changes the metadata all the time. Returns the number of elections, and the longest time that a change took.
async fn watch(target: &Target, seconds: u64) -> Result<(u64, Duration), BenchError> {
    let admin = target.admin();
    let topic = format!("bench-elections-{}", std::process::id());
    create_topic(&admin, &topic, 1, 1).await?;
    // The controller that answers may still be in an older term, which does not count as an election.
    let term = async || admin.describe_quorum().await.map(|quorum| quorum.term);
    let first = term().await?;
    let (begin, mut newest, mut longest) = (Instant::now(), first, Duration::ZERO);
    for value in 1_000_000_u64.. {
        if begin.elapsed() >= Duration::from_secs(seconds) {
            break;
        }
        let set = [("retention.bytes".to_owned(), value.to_string())];
        let asked = Instant::now();
        admin.alter_configs(wire::ResourceKind::ResourceTopic, &topic, &set, &[], false).await?;
        longest = longest.max(asked.elapsed());
        let now = term().await?;
        if now > newest {
            say(&format!("after {} s: term {now} instead of {newest}", begin.elapsed().as_secs()));
            newest = now;
        }
        tokio::time::sleep(limits::POLL_INTERVAL).await;
    }
    admin.delete_topic(&topic).await?;
    Ok((newest.saturating_sub(first), longest))
}
