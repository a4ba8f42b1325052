//! The clients of a run.

use super::nodes::{CHECKED, TOPICS, TRIMMED};
use crate::chaos::admins::{self, Configs};
use crate::chaos::applications::threads::input_target;
use crate::chaos::metadata::{self, Watch};
use crate::chaos::readers::{self, Session};
use crate::chaos::workload::{self, ClientState, Target};
use crate::kit::TestCluster;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// Number of clients that create and delete topics.
const ADMINS: u32 = 2;

/// The clients while they run.
pub struct Clients {
    shared: Arc<ClientState>,
    watch: Arc<Mutex<Watch>>,
    configs: Arc<Mutex<Configs>>,
    tasks: Vec<JoinHandle<()>>,
    consumer: JoinHandle<BTreeMap<u32, u64>>,
    follower: JoinHandle<()>,
}

/// What the clients know at the end, besides the history.
pub struct Results {
    /// The committed metadata. It is still followed.
    pub watch: Arc<Mutex<Watch>>,
    /// The configs that were set.
    pub configs: Arc<Mutex<Configs>>,
    /// The next offset of the client library's consumer in each partition of [`CHECKED`].
    pub consumed: BTreeMap<u32, u64>,
    /// Follows the metadata until this is dropped.
    follower: JoinHandle<()>,
}

impl Drop for Results {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

/// What the writers write: three with acks=all, one with acks=1, one with acks=0, one to the topic whose records
/// get deleted, and one to the input of the group and the pipeline.
fn targets() -> Vec<Target> {
    let checked = || Target::new(CHECKED.topic, CHECKED.partitions, 16);
    let slow = |ms| Duration::from_millis(ms);
    vec![
        checked(),
        checked(),
        checked(),
        Target { acks: 1, in_flight: 8, pause: slow(2), ..checked() },
        Target { acks: 0, in_flight: 8, pause: slow(5), ..checked() },
        Target { pause: slow(5), ..Target::new(TRIMMED.topic, TRIMMED.partitions, 8) },
        input_target(),
    ]
}

impl Clients {
    /// Starts all clients.
    pub fn start(runtime: &Runtime, shared: &Arc<ClientState>, nodes: &TestCluster, seed: u64) -> Self {
        let _inside = runtime.enter();
        let mut tasks = vec![];
        for (number, target) in (1..).zip(targets()) {
            let producer = target.producer(&nodes.bootstrap());
            tasks.push(runtime.spawn(workload::write(shared.clone(), producer, target, number)));
        }
        for (number, topic) in (0..).zip(TOPICS) {
            let topic = (topic.topic, topic.partitions);
            tasks.push(runtime.spawn(Session::consumer(shared.clone(), &nodes.bootstrap(), number, topic).run()));
        }
        let checked = (CHECKED.topic, CHECKED.partitions);
        for (number, address) in (1..).zip(nodes.bootstrap().split(',')) {
            tasks.push(runtime.spawn(Session::listener(shared.clone(), address, number, checked).run()));
        }
        for number in 0..ADMINS {
            tasks.push(runtime.spawn(admins::change_topics(shared.clone(), nodes.bootstrap(), number, seed)));
        }
        let deleter =
            admins::delete_records(shared.clone(), nodes.bootstrap(), TRIMMED.topic, TRIMMED.partitions, seed);
        tasks.push(runtime.spawn(deleter));
        let configs = Arc::new(Mutex::new(Configs::default()));
        tasks.push(runtime.spawn(admins::change_configs(
            shared.clone(),
            nodes.bootstrap(),
            CHECKED.topic,
            configs.clone(),
        )));
        let watch = Arc::new(Mutex::new(Watch::default()));
        let follower = runtime.spawn(metadata::follow(watch.clone(), nodes.controllers(), nodes.id()));
        let consumer = runtime.spawn(readers::library(shared.clone(), nodes.bootstrap(), CHECKED.topic));
        Self { shared: shared.clone(), watch, configs, tasks, consumer, follower }
    }

    /// Stops all clients and waits until they have ended.
    ///
    /// # Panics
    /// When a client panicked.
    pub fn stop(self, runtime: &Runtime) -> Results {
        self.shared.stop.store(true, Ordering::Relaxed);
        runtime.block_on(async {
            for task in self.tasks {
                task.await.expect("no client panics");
            }
            let consumed = self.consumer.await.expect("the consumer does not panic");
            Results { watch: self.watch, configs: self.configs, consumed, follower: self.follower }
        })
    }
}
