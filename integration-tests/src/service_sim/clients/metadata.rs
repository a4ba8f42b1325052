//! Clients that write and read metadata. One sets a register (a config of a topic) to one value after the other, others
//! read it and the number of the newest batch.
//!
//! They use gRPC directly and never retry: if a value could be written twice, the checker could not tell a stale
//! answer from a second write.

use super::{Client, now, simulated_pause};
use crate::checker::event::{Answer, Op};
use crate::random::Random;
use crate::service_sim::nodes::Kind;
use crate::service_sim::record::Law;
use protocol::error::ApiError;
use protocol::rpc::convert::from_status;
use protocol::rpc::pb::admin::v1::admin_client::AdminClient;
use protocol::rpc::pb::admin::v1::{
    AlterConfigsRequest, ConfigEntry, DescribeClusterRequest, DescribeConfigsRequest, ResourceKind,
};
use std::time::Duration;
use tokio::time::timeout;
use transport::channel::Channel;

/// The topic whose config is the register.
pub(super) const REGISTER: &str = "register";
/// That config.
const REGISTER_KEY: &str = "retention.ms";
/// Added to each value so that it is legal for the config.
const REGISTER_BASE: u64 = 3_600_000;
/// Shortest and longest timeout of a request, ms. A client with a short one finds a new leader sooner.
const PATIENCE_MS: (u64, u64) = (60, 900);

/// Code and text of an error.
type Failure = (u16, String);

fn failure(error: &ApiError) -> Failure {
    (error.code as u16, error.to_string())
}

async fn answer<T>(
    patience: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, Failure> {
    match timeout(patience, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(failure(&from_status(&status))),
        Err(_) => Err((crate::checker::event::NO_ANSWER, format!("no answer within {patience:?}"))),
    }
}

fn patience(random: &mut Random) -> Duration {
    Duration::from_millis(random.between(PATIENCE_MS.0, PATIENCE_MS.1))
}

impl Client {
    fn controllers(&self) -> Vec<(String, AdminClient<Channel>)> {
        let addresses = self.cluster.bootstrap(Kind::Controller);
        addresses.split(',').map(|address| (address.to_owned(), crate::wire::admin(address))).collect()
    }

    /// Creates the topics, then writes one value after the other. It stays with a controller until a request fails.
    pub async fn administer(self, replicas: u32, policy: &'static str) {
        self.enter_host();
        self.make_topics(replicas, policy).await;
        let mut controllers = self.controllers();
        let mut random = Random::new(self.seed);
        let (mut value, mut turn) = (0, 0);
        while !self.signals.stop.get() {
            value += 1;
            let (name, controller) = &mut controllers[turn];
            match self.put(controller, value, patience(&mut random)).await {
                Ok(batch) => {
                    let mut record = self.record.borrow_mut();
                    record.count("metadata writes");
                    record.note(now(), &format!("register {value} by batch {batch}"));
                    record.saw_batch(batch);
                }
                Err((_, why)) => {
                    self.note(&format!("register {value} at {name}: {why}"));
                    turn = (turn + 1) % controllers.len();
                }
            }
            simulated_pause(Duration::from_millis(random.between(5, 80))).await;
        }
        self.leave();
    }

    async fn put(&self, controller: &mut AdminClient<Channel>, value: u64, patience: Duration) -> Result<u64, Failure> {
        let request = AlterConfigsRequest {
            kind: ResourceKind::ResourceTopic.into(),
            name: REGISTER.to_owned(),
            set: vec![ConfigEntry { key: REGISTER_KEY.to_owned(), value: (REGISTER_BASE + value).to_string() }],
            unset: vec![],
            validate_only: false,
            ..Default::default()
        };
        let of = self.record.borrow().invoke(self.process(), Op::Put { register: REGISTER.to_owned(), value });
        let outcome = answer(patience, controller.alter_configs(request)).await;
        let record = self.record.borrow();
        match &outcome {
            Ok(_) => record.ok(self.process(), of, Answer::Done),
            Err((code, _)) => record.failed(self.process(), of, *code),
        }
        outcome.map(|answer| answer.batch_no)
    }

    /// Reads from one controller or another: no answer may be older than what any client had seen before the request.
    pub async fn ask(self) {
        self.enter_host();
        self.ready().await;
        let mut controllers = self.controllers();
        let mut random = Random::new(self.seed);
        let mut last = 0;
        while !self.signals.stop.get() {
            // Prefer the controller that answered last, to catch it answering after it has lost its leadership.
            let at = match random.chance(30) {
                true => usize::try_from(random.below(controllers.len() as u64)).unwrap_or(0),
                false => last,
            };
            let (name, controller) = &mut controllers[at];
            let patience = patience(&mut random);
            let asked = match random.chance(50) {
                true => self.get(controller, patience).await,
                false => self.newest_batch(name, controller, patience).await,
            };
            match asked {
                Ok(()) => {
                    self.record.borrow_mut().count("metadata reads");
                    last = at;
                }
                Err((_, why)) => self.note(&format!("asked {name}: {why}")),
            }
            simulated_pause(Duration::from_millis(random.between(2, 30))).await;
        }
        self.leave();
    }

    async fn get(&self, controller: &mut AdminClient<Channel>, patience: Duration) -> Result<(), Failure> {
        let request = DescribeConfigsRequest { kind: ResourceKind::ResourceTopic.into(), name: REGISTER.to_owned() };
        let of = self.record.borrow().invoke(self.process(), Op::Get { register: REGISTER.to_owned() });
        let outcome = answer(patience, controller.describe_configs(request)).await;
        let mut record = self.record.borrow_mut();
        match outcome {
            Ok(configs) => {
                let held = configs.entries.iter().find(|entry| entry.key == REGISTER_KEY);
                let held = held.and_then(|entry| entry.value.parse::<u64>().ok()).unwrap_or(0);
                // The config's default counts as 0, the register's initial value.
                let value = held.checked_sub(REGISTER_BASE).filter(|value| *value < 1_000_000).unwrap_or(0);
                record.ok(self.process(), of, Answer::Holds(value));
                record.note(now(), &format!("register is {value}"));
                Ok(())
            }
            Err((code, why)) => {
                record.failed(self.process(), of, code);
                Err((code, why))
            }
        }
    }

    /// Checks that the number of the newest batch never falls.
    async fn newest_batch(
        &self,
        name: &str,
        controller: &mut AdminClient<Channel>,
        patience: Duration,
    ) -> Result<(), Failure> {
        let known = self.record.borrow().newest_batch_seen();
        let batch = answer(patience, controller.describe_cluster(DescribeClusterRequest {})).await?.batch_no;
        let mut record = self.record.borrow_mut();
        record.note(now(), &format!("newest batch is {batch}"));
        if batch < known {
            let what = format!("{name} said batch {batch}; before the request a client had seen batch {known}");
            record.violated(Law::AnswersAreNotOld, now(), what);
        }
        record.saw_batch(batch);
        Ok(())
    }
}
