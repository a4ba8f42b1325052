//! Failovers between two data centres with two controllers each, step by step as `seawall dc failover` makes them.

use crate::cluster::{Cluster, voter, wait_until};
use controller::quorum::VoterSpec;
use controller::recovery::format_recovered;
use futures_util::FutureExt;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::{ConfigResource, Endpoint};
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1 as admin;
use protocol::rpc::pb::recovery::v1::{BeginRequest, SealRequest, SurveyRequest, SurveyResponse, UnsealRequest};
use std::time::{Duration, Instant};
use tonic::{Response, Status};
use transport::channel::{Channel, admin_client, failover_client, recovery_client};
use uuid::Uuid;

const DC1: &str = "eu/dc1";
const DC2: &str = "eu/dc2";
const KEY: &str = "retention.ms";

/// Several election timeouts: controllers that could elect a leader do so within this time.
const ELECTIONS: Duration = Duration::from_millis(1_200);

/// Controllers 1 and 2 in dc1, 3 and 4 in dc2.
struct Sites {
    cluster: Cluster,
    runtime: tokio::runtime::Runtime,
}

impl Sites {
    fn start() -> Self {
        let place = |id: u32| {
            let mut spec = voter(id, Uuid::new_v4());
            spec.node.locality = format!("{}/r{id}", if id <= 2 { DC1 } else { DC2 });
            spec
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut sites = Self { cluster: Cluster::formatted_with((1..=4).map(place).collect()), runtime };
        sites.up(&[1, 2, 3, 4]);
        sites.set("1000");
        sites.until("all have the metadata", |sites| (1..=4).all(|id| sites.value(id).is_some()));
        sites
    }

    fn up(&mut self, ids: &[u32]) {
        ids.iter().for_each(|id| self.cluster.start(*id));
    }

    fn kill(&mut self, ids: &[u32]) {
        ids.iter().for_each(|id| self.cluster.kill(*id));
    }

    fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        id: u32,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, ApiError> {
        let answer = self.runtime.block_on(async { call(self.cluster.channel(id)).await });
        answer.map(Response::into_inner).map_err(|status| from_status(&status))
    }

    /// Waits for a condition, and meanwhile starts controllers again that ask for it, as the program does.
    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        wait_until(what, || {
            for id in self.cluster.nodes.keys().copied().collect::<Vec<_>>() {
                if self.cluster.running(id).starts_anew().now_or_never().is_some() {
                    self.cluster.stop(id);
                    self.cluster.start(id);
                }
            }
            holds(self).then_some(())
        });
    }

    fn active(&self) -> Vec<u32> {
        self.cluster.nodes.keys().copied().filter(|id| self.cluster.running(*id).is_active()).collect()
    }

    fn assert_none_becomes_active(&mut self, ids: &[u32]) {
        let begun = Instant::now();
        self.until("time passes", |sites| {
            assert!(sites.active().iter().all(|id| !ids.contains(id)), "{:?} is active", sites.active());
            begun.elapsed() > ELECTIONS
        });
    }

    /// Commits a change.
    fn set(&mut self, value: &str) {
        let set = vec![admin::ConfigEntry { key: KEY.to_owned(), value: value.to_owned() }];
        let request =
            admin::AlterConfigsRequest { kind: admin::ResourceKind::ResourceCluster.into(), set, ..Default::default() };
        self.until("a change is committed", |sites| {
            let alter = |channel| async { admin_client(channel).alter_configs(request.clone()).await };
            sites.active().into_iter().any(|id| sites.call(id, alter).is_ok())
        });
    }

    fn value(&self, id: u32) -> Option<String> {
        self.cluster.running(id).quorum().committed().configs.get(ConfigResource::Cluster, KEY).map(str::to_owned)
    }

    fn survey(&self, id: u32) -> SurveyResponse {
        let survey = |channel| async { recovery_client(channel).survey(SurveyRequest::default()).await };
        self.call(id, survey).expect("every controller answers")
    }

    fn seal(&self, id: u32, lost: &str, overrules: bool) -> SurveyResponse {
        let request =
            SealRequest { cluster: self.survey(id).cluster, lost: lost.to_owned(), survivors: vec![id], overrules };
        let seal = |channel| async { failover_client(channel).seal(request.clone()).await };
        // A leader refuses until it has noticed that its majority is gone.
        wait_until("it is sealed", || self.call(id, seal).ok())
    }

    fn begin(&self, seen: &SurveyResponse, lost: &str) -> Result<u64, ApiError> {
        let (cluster, last_term, last_index) = (seen.cluster.clone(), seen.last_term, seen.last_index);
        let request = BeginRequest { cluster, lost: lost.to_owned(), last_term, last_index, lossless: true };
        let begun = self.call(seen.controller_id, |channel| async { failover_client(channel).begin(request).await });
        begun.map(|answer| answer.incarnation)
    }

    /// Returns the founder and the new incarnation. The founder has not started again yet.
    fn fail_over(&self, survivors: [u32; 2], lost: &str) -> (u32, u64) {
        self.begin_on_newest(&survivors.map(|id| self.seal(id, lost, false)), lost)
    }

    /// Makes dc2 fail over again, although its controllers work. Returns the new incarnation.
    fn overrule(&self) -> u64 {
        self.begin_on_newest(&[3, 4].map(|id| self.seal(id, DC1, true)), DC1).1
    }

    fn lossless_since(&self, id: u32) -> Option<u32> {
        self.cluster.running(id).quorum().committed().cluster.lossless_since.map(|epoch| epoch.0)
    }

    fn begin_on_newest(&self, sealed: &[SurveyResponse], lost: &str) -> (u32, u64) {
        let newest = sealed.iter().max_by_key(|seen| (seen.last_term, seen.last_index)).expect("a survivor");
        (newest.controller_id, self.begin(newest, lost).expect("it is sealed"))
    }

    /// Waits until exactly these vote in this incarnation, and all have this value.
    fn await_quorum(&mut self, ids: &[u32], incarnation: u64, value: &str) {
        self.until("they are the quorum", |sites| {
            ids.iter().all(|id| {
                let seen = sites.survey(*id);
                let sets: Vec<Vec<u32>> =
                    seen.voter_sets.iter().map(|set| set.voters.iter().map(|v| v.id).collect()).collect();
                let is_member = seen.cluster.is_some_and(|cluster| cluster.incarnation == incarnation);
                is_member && sets == [ids] && sites.value(*id).as_deref() == Some(value)
            })
        });
    }

    fn health(&self, id: u32) -> String {
        let describe =
            |channel| async { admin_client(channel).describe_cluster(admin::DescribeClusterRequest {}).await };
        format!("{:?}", self.call(id, describe).map(|answer| answer.health))
    }
}

#[test]
fn an_interrupted_failover_keeps_what_only_one_survivor_has_and_the_lost_site_rejoins() {
    let mut sites = Sites::start();
    sites.kill(&[4]);
    sites.set("2000");
    sites.kill(&[1, 2, 3]);
    // Without a leader, controller 3 does not know that its last entries are committed.
    sites.up(&[3, 4]);
    let (founder, first) = sites.fail_over([3, 4], DC1);
    assert_eq!(founder, 3);
    sites.kill(&[3, 4]);
    sites.up(&[3, 4]);
    sites.await_quorum(&[3, 4], first, "2000");

    // The survivor that did not begin the incarnation has to know whom to tell, too.
    assert_eq!(sites.survey(4).failed_over_from, DC1);
    sites.set("3000");
    sites.up(&[1, 2]);
    sites.await_quorum(&[1, 2, 3, 4], first, "3000");
    assert!(sites.cluster.path(1).join(format!("raft-before-{first}/log")).exists());

    sites.set("4000");
    sites.kill(&[3, 4]);
    let (_, second) = sites.fail_over([1, 2], DC2);
    sites.await_quorum(&[1, 2], second, "4000");
    assert_eq!(sites.lossless_since(1), Some(0));
}

#[test]
fn sealed_controllers_give_the_lost_site_no_majority_even_after_a_restart() {
    let mut sites = Sites::start();
    sites.kill(&[1, 2]);
    let unsealed = sites.begin(&sites.survey(3), DC1).expect_err("it is not sealed");
    assert_eq!(unsealed.code, ErrorCode::RefusedBySafetyRule, "{unsealed}");
    let seen = [3, 4].map(|id| sites.seal(id, DC1, false));
    let other_log = SurveyResponse { last_index: seen[0].last_index + 1, ..seen[0].clone() };
    assert_eq!(sites.begin(&other_log, DC1).map_err(|error| error.code), Err(ErrorCode::RefusedBySafetyRule));
    sites.kill(&[4]);
    sites.up(&[1, 2, 4]);
    sites.assert_none_becomes_active(&[1, 2, 3, 4]);
    let describe = |channel| async { admin_client(channel).describe_quorum(admin::DescribeQuorumRequest {}).await };
    assert_eq!([1, 3, 4].map(|id| sites.call(id, describe).expect("it answers").sealed_for), ["", DC1, DC1]);

    let request = UnsealRequest { cluster: seen[0].cluster.clone() };
    sites.call(3, |channel| async { failover_client(channel).unseal(request).await }).expect("nothing has begun");
    sites.set("2000");
}

#[test]
fn heartbeats_of_a_leader_in_the_same_site_do_not_count_as_a_working_quorum() {
    let mut sites = Sites::start();
    sites.until("only the other site reports hearing the leader", |sites| {
        let [leader] = sites.active()[..] else { return false };
        (1..=4).all(|id| sites.survey(id).leader_heard_ms_ago.is_some() == ((id <= 2) != (leader <= 2)))
    });
}

#[test]
fn rivals_both_report_it_until_one_overrules_the_other() {
    let mut sites = Sites::start();
    sites.kill(&[1, 2]);
    let (_, ours) = sites.fail_over([3, 4], DC1);
    sites.await_quorum(&[3, 4], ours, "1000");
    sites.set("2000");
    sites.kill(&[3, 4]);
    sites.up(&[1, 2]);
    let (_, theirs) = sites.fail_over([1, 2], DC2);
    sites.await_quorum(&[1, 2], theirs, "1000");
    sites.up(&[3, 4]);
    sites.until("both sides report it", |sites| {
        sites.active().into_iter().filter(|id| sites.health(*id).contains("rival-incarnation")).count() == 2
    });
    sites.until("it is stored", |sites| sites.cluster.path(3).join("raft/rivals").exists());
    sites.kill(&[1, 2, 3]);
    sites.up(&[3]);
    assert_eq!(sites.survey(3).rivals[0].incarnation, theirs, "a silent rival is remembered across a restart");
    sites.up(&[1, 2]);

    let newest = sites.overrule();
    sites.await_quorum(&[1, 2, 3, 4], newest, "2000");
    sites.until("it is over", |sites| {
        sites
            .active()
            .into_iter()
            .map(|id| sites.health(id))
            .any(|health| health.starts_with("Ok") && !health.contains("rival"))
    });
}

#[test]
fn a_rival_is_overruled_although_a_controller_of_its_site_votes_on_this_side() {
    let mut sites = Sites::start();
    sites.kill(&[1, 2]);
    let (_, ours) = sites.fail_over([3, 4], DC1);
    sites.await_quorum(&[3, 4], ours, "1000");
    sites.set("2000");
    sites.kill(&[3, 4]);
    sites.up(&[1]);
    let (_, theirs) = sites.begin_on_newest(&[sites.seal(1, DC2, false)], DC2);
    sites.await_quorum(&[1], theirs, "1000");
    sites.kill(&[1]);
    sites.up(&[2, 3, 4]);
    sites.await_quorum(&[2, 3, 4], ours, "2000");

    sites.up(&[1]);
    let newest = sites.overrule();
    sites.await_quorum(&[1, 2, 3, 4], newest, "2000");
    assert_eq!(sites.lossless_since(3), None, "controller 1 had not rejoined, whatever the command claims");
}

#[test]
fn a_quorum_that_was_only_cut_off_stops_for_good_when_it_hears_of_a_recovery() {
    let mut sites = Sites::start();
    let image = begin_again(&sites.cluster.running(1).quorum().committed(), next_incarnation(1, 7), 4);
    let address = |spec: &VoterSpec| Endpoint { host: spec.node.host.clone(), port: spec.node.port };
    // The recovery knows only one of them, as if the others had been added after the cut.
    let former = [address(&sites.cluster.voters[0])];
    let new = voter(5, Uuid::new_v4());
    format_recovered(&sites.cluster.storage(), &sites.cluster.path(5), &new, &image, &former).expect("a new directory");
    sites.cluster.voters.push(new);
    sites.up(&[5]);
    sites.until("all have heard", |sites| (1..=4).all(|id| sites.survey(id).successor == image.cluster.incarnation));

    sites.kill(&[1, 2, 3, 4, 5]);
    sites.up(&[1, 2, 3, 4]);
    sites.assert_none_becomes_active(&[1, 2, 3, 4]);
}
