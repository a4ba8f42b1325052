//! What `seawall dc failover` hears from the surviving nodes, and what the product's verdict has to make of that.
//!
//! A committed batch needed a controller of each half, so one survivor has them all. The others may lack the last ones.

use super::draw::stream;
use super::laws::{Law, holds};
use super::random::Random;
use super::sites::{FAILOVER_AFTER_MS, data_centre};
use super::sometimes::Sometimes;
use super::world::World;
use protocol::metadata::failover::{Log, Surveyed, Voter, judge};
use uuid::Uuid;

/// The most batches that a survivor was behind when the outage began, apart from any fault of its own.
const LAG_MAX: u64 = 2;

impl World {
    /// The operator asks while the survivor with all batches is silent, and again when it answers. Then the failover has to be allowed.
    pub(super) fn judge_failover(&mut self, lost: u32) -> Result<(), String> {
        let mut rng = stream(self.plan.seed, &format!("survey at {}", self.now));
        let (nodes, committed) = (self.survey_survivors(lost, &mut rng), self.quorum.committed().0);
        let early = is_allowed(lost, &nodes[1..], committed)?;
        let others_lag = nodes.iter().any(|node| node.log.is_some() && node.batch_no < committed);
        self.laws.tally.saw_if(others_lag && !early, Sometimes::FailoverAwaitedNewestLog);
        let nodes = rng.shuffled(&nodes);
        let what = || format!("the failover cannot go ahead: {:?}", judge(&data_centre(lost), &nodes, false));
        holds(Law::WritesResume, is_allowed(lost, &nodes, committed)?, what)
    }

    /// The answers from outside the lost data centre. The first is that of a controller with all batches.
    fn survey_survivors(&self, lost: u32, rng: &mut Random) -> Vec<Surveyed> {
        let (quorum, heard_ms_ago) = (&self.quorum, Some(FAILOVER_AFTER_MS));
        let voter = |(id, dc): (u32, &u32)| Voter { id, directory: Uuid::nil(), dc: data_centre(*dc) };
        let voters: Vec<Voter> = (1..).zip(&self.plan.controllers).map(voter).collect();
        let survivors: Vec<usize> = (0..voters.len()).filter(|which| self.plan.controllers[*which] != lost).collect();
        let mut nodes = Vec::new();
        for which in rng.shuffled(&survivors) {
            let (Voter { id, directory, dc }, committed) = (voters[which].clone(), quorum.committed().0);
            let behind = committed.saturating_sub(rng.below(LAG_MAX + 1)).min(quorum.members[which].applied as u64);
            let batch_no = if nodes.is_empty() { committed } else { behind };
            let (is_active, voter_sets) = (quorum.active == Some(which), vec![voters.clone()]);
            let log = Some(Log { id, directory, is_active, last: (1, batch_no), voter_sets, ..Log::default() });
            let incarnation = quorum.image.cluster.incarnation;
            nodes.push(Surveyed { name: format!("controller {id}"), dc, incarnation, batch_no, heard_ms_ago, log });
        }
        for (id, node) in &self.nodes {
            let site = self.net.dc(self.net.broker(*id));
            let Some(process) = node.process.as_ref().filter(|_| site != lost) else { continue };
            let (incarnation, batch_no) = (process.image().cluster.incarnation, process.image().batch_no.0);
            let (name, dc) = (format!("broker {id}"), data_centre(site));
            nodes.push(Surveyed { name, dc, incarnation, batch_no, heard_ms_ago, log: None });
        }
        nodes
    }
}

/// Whether the verdict calls the failover safe. Its founder must then have every committed batch.
fn is_allowed(lost: u32, nodes: &[Surveyed], committed: u64) -> Result<bool, String> {
    let safe = judge(&data_centre(lost), nodes, false).ok().filter(|plan| plan.doubts.is_empty());
    let Some(founder) = safe.map(|plan| &nodes[plan.founder]) else { return Ok(false) };
    let what = || format!("a failover counts as safe, and its founder lacks batch {committed}: {founder:?}");
    holds(Law::AckedSurvivesASite, founder.batch_no >= committed, what).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_founder_of_a_safe_failover_must_have_every_batch() {
        let voters = [0, 1].map(|id| Voter { id, directory: Uuid::nil(), dc: data_centre(id) });
        let log = Some(Log { last: (1, 5), voter_sets: vec![voters.to_vec()], ..Log::default() });
        let (name, dc) = ("controller 0".to_owned(), data_centre(0));
        let nodes = [Surveyed { name, dc, incarnation: 1, batch_no: 5, heard_ms_ago: None, log }];
        assert_eq!([5, 6].map(|committed| is_allowed(1, &nodes, committed).ok()), [Some(true), None]);
    }
}
