//! `seawall bench startup`: measures how long a new cluster takes to start and to accept a record, and how long it takes to restart.

use super::error::BenchError;
use super::goals::Goal;
use super::run::median;
use super::target::{self, Target, create_topic, runtime, say, wait_for};
use std::time::Instant;

/// Measures a cluster of three controllers and three brokers, once for each run.
pub(super) fn run(runs: u32) -> Result<Vec<Goal>, BenchError> {
    let figures =
        ["first start: every node ready", "first start: a record acknowledged", "second start: every node ready"];
    let mut samples = vec![Vec::new(); figures.len()];
    for run in 0..runs.max(1) {
        let begin = Instant::now();
        let times = target::with_new_cluster(&[], |cluster| {
            let ready = begin.elapsed();
            let target = Target::of_cluster(cluster)?;
            wait_for(&runtime()?, async {
                create_topic(&target.admin(), "bench-first", 1, 3).await?;
                target.write_to_all("bench-first", 1).await
            })?;
            let written = begin.elapsed();
            cluster.stop()?;
            let begin = Instant::now();
            cluster.start_and_wait(&cluster.names()?, |_| ())?;
            Ok([ready, written, begin.elapsed()])
        })?;
        let times = times.map(|time| time.as_secs_f64());
        say(&format!("run {}: {:.2} s, {:.2} s, {:.2} s", run + 1, times[0], times[1], times[2]));
        samples.iter_mut().zip(times).for_each(|(all, time)| all.push(time));
    }
    let goals = figures.into_iter().zip(samples);
    Ok(goals.map(|(what, times)| Goal::new(what, median(times), "s", None)).collect())
}
