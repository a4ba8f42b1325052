//! Full disks of a broker and a controller. Their data directories are small file systems on loop devices, which needs root.

use super::run::Run;
use super::victim::{TOPIC, fill};
use crate::kit::{SmallDisk, page_is_ok, within_patience};
use crate::wire;
use bytes::Bytes;
use deploy::dev::layout::{NodeName, Role};
use protocol::batch::{BatchBuilder, Compression};
use protocol::error::ErrorCode;
use protocol::rpc::pb::data::v1::RoutingTopic;

/// Free space that is too little for new records.
const TOO_LITTLE: u64 = 100 << 20;

/// A topic of which retention may delete nearly everything.
const OLD: &str = "old";

/// A topic with one replica, so that the full broker has nobody to hand its partition over to.
const ALONE: &str = "alone";

/// Size of [`OLD`], MiB: more than the broker needs to accept records again.
const OLD_MIB: usize = 240;

/// Metrics of a controller: its Raft term, and whether it is active.
const TERM: &str = "seawall_controller_raft_term";
const ACTIVE: &str = "seawall_controller_active_controller_count";

impl Run {
    /// Fills the disks of a broker and a controller, tests what still works, and frees them.
    ///
    /// # Errors
    /// What did not work.
    pub fn full_disks(&mut self) -> Result<(), String> {
        let (broker, controller) = (NodeName::broker(1), NodeName::controller(1));
        let disks = [self.move_to_small_disk(broker)?, self.move_to_small_disk(controller)?];
        self.wait_until_in_sync()?;
        let led = self.partition_only_on(broker)?;
        let segments = "segment.bytes=16777216";
        self.cluster.run(&["topic", "create", OLD, "--partitions", "3", "--replicas", "1", "--config", segments]);
        let old = self.led_by(broker, OLD)?;
        self.runtime.block_on(fill(&self.client, OLD, old, OLD_MIB))?;
        let work = self.work_for(2)?;
        if work.failed > 0 {
            return Err(format!("before: {} records were not acknowledged", work.failed));
        }
        let before = self.cluster.pids()?;
        for disk in &disks {
            disk.fill()?;
        }
        self.wait_until_refused(broker, led)?;
        self.wait_until_replaced(broker)?;
        println!("full: the broker refuses records as DISK_FULL, and leads only what no other broker can");
        self.cluster.run("topic create while-full --partitions 3 --replicas 2");
        self.cluster.run("topic delete while-full --yes");
        println!("full: topics are created and deleted");
        self.check_reads_and_deletes(broker, led)?;
        println!("full: records are read and deleted on the full broker");
        if self.cluster.pids()? != before {
            return Err("a node with a full disk has restarted".to_owned());
        }
        self.check_vote(controller)?;
        self.check_retention(broker, led, &disks[0])?;
        disks.iter().try_for_each(SmallDisk::free)?;
        self.cluster.wait_ready(&self.cluster.names())?;
        self.wait_until_in_sync()?;
        let after = self.work_for(4)?;
        println!("freed: {} records acknowledged, {} not", after.acknowledged.len(), after.failed);
        if after.acknowledged.is_empty() || after.failed > 0 {
            return Err("records are refused although there is room".to_owned());
        }
        let same =
            self.cluster.pids()?.into_iter().all(|(name, pid)| name.role == Role::Controller || before[&name] == pid);
        if !same {
            return Err("a node has restarted".to_owned());
        }
        self.check_acknowledged()?;
        // The file systems are unmounted next.
        for name in [broker, controller] {
            self.cluster.kill(name);
        }
        Ok(())
    }

    /// Creates [`ALONE`], and returns the number of the broker's partition, which has one record.
    fn partition_only_on(&self, broker: NodeName) -> Result<u32, String> {
        // The balancer would move the partition off the full disk.
        self.cluster.run("config set balance.mode=off");
        self.cluster.run(&["topic", "create", ALONE, "--partitions", "3", "--replicas", "1"]);
        let partition = self.led_by(broker, ALONE)?;
        within_patience("the broker takes a record", || match self.send_record(broker, partition)? {
            None => Ok(partition),
            other => Err(format!("it answers {other:?}")),
        })
    }

    /// Waits until other brokers lead all partitions that have other replicas.
    fn wait_until_replaced(&self, broker: NodeName) -> Result<(), String> {
        within_patience("the full broker gives way", || {
            let topics = self.routing(TOPIC)?.topics;
            let leads = topics.iter().flat_map(|topic| &topic.partitions).any(|one| one.leader_id == broker.id);
            if leads { Err("it still leads".to_owned()) } else { Ok(()) }
        })
    }

    fn move_to_small_disk(&self, name: NodeName) -> Result<SmallDisk, String> {
        self.cluster.kill(name);
        let small = SmallDisk::mount(&self.folder().join(format!("{name}.image")), &self.cluster.data_dir(name))?;
        self.cluster.start_nodes(&[name]);
        Ok(small)
    }

    fn topic(&self) -> Result<RoutingTopic, String> {
        self.routing(ALONE)?.topics.into_iter().next().ok_or_else(|| "the topic is unknown".to_owned())
    }

    /// A partition that the broker leads. Waits until there is one.
    fn led_by(&self, broker: NodeName, topic: &str) -> Result<u32, String> {
        self.cluster.run_or(&["partition", "elect", topic], &[0]);
        within_patience("the broker leads a partition", || {
            let topic = self.routing(topic)?.topics.into_iter().next().ok_or("the topic is unknown")?;
            let led = topic.partitions.iter().find(|partition| partition.leader_id == broker.id);
            led.map(|partition| partition.partition).ok_or_else(|| "it leads none".to_owned())
        })
    }

    /// Sends a record and returns the error, if there is one.
    fn send_record(&self, broker: NodeName, partition: u32) -> Result<Option<ErrorCode>, String> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(1, None, Some(&u64::MAX.to_be_bytes()), &[]).map_err(|error| error.to_string())?;
        let batch = builder.build().map_err(|error| error.to_string())?.into();
        let (address, topic) = (self.cluster.node(broker).address(), self.topic()?.topic_id);
        let error = self.runtime.block_on(wire::produce(&address, Bytes::new(), topic, partition, batch))?;
        Ok(error.map(|error| ErrorCode::from_wire(error.code)))
    }

    /// Waits until the broker refuses records because its disk is full.
    fn wait_until_refused(&self, broker: NodeName, partition: u32) -> Result<(), String> {
        within_patience("the broker refuses records", || match self.send_record(broker, partition)? {
            Some(ErrorCode::DiskFull) => Ok(()),
            other => Err(format!("it answers {other:?}")),
        })
    }

    /// Checks that retention frees space on a full disk, and that the broker then accepts records again by itself.
    fn check_retention(&self, broker: NodeName, partition: u32, disk: &SmallDisk) -> Result<(), String> {
        disk.leave(TOO_LITTLE)?;
        self.wait_until_refused(broker, partition)?;
        self.cluster.run("config set retention.check.interval.ms=1000");
        self.cluster.run(&["topic", "alter", OLD, "--config", "retention.bytes=1048576"]);
        within_patience("retention has made room", || match self.send_record(broker, partition)? {
            None => Ok(()),
            other => Err(format!("it answers {other:?}, {} bytes are free", disk.available()?)),
        })?;
        println!("full: retention removed what it may, and the broker takes records again");
        Ok(())
    }

    /// Checks that a controller with a full disk remembers its vote after a restart, and helps to elect a leader.
    fn check_vote(&self, controller: NodeName) -> Result<(), String> {
        let term = self.gauge(controller, TERM)?;
        self.cluster.kill(controller);
        self.cluster.spawn(&[controller]);
        within_patience("the controller with the full disk follows again", || self.follows(controller))?;
        let after = self.gauge(controller, TERM)?;
        println!("full: the controller was killed in term {term}, and follows again in term {after}");
        if after < term {
            return Err(format!("the controller has forgotten term {term}: it is in {after}"));
        }
        let others: Vec<NodeName> =
            self.cluster.of_role(Role::Controller).into_iter().filter(|c| *c != controller).collect();
        let active = |name: &NodeName| self.gauge(*name, ACTIVE).is_ok_and(|active| active > 0.0);
        let first = within_patience("a controller is active", || {
            others.iter().copied().find(active).ok_or_else(|| "none is".to_owned())
        })?;
        self.cluster.kill(first);
        within_patience("another one is active, by the vote of the one with the full disk", || {
            others.iter().copied().find(|name| *name != first && active(name)).ok_or_else(|| "none is".to_owned())
        })?;
        self.cluster.spawn(&[first]);
        println!("full: the active controller was killed, and another one elected by the vote of the full one");
        within_patience("the killed controller follows again", || self.follows(first))
    }

    /// The value of a metric.
    fn gauge(&self, name: NodeName, gauge: &str) -> Result<f64, String> {
        let page = self.cluster.page(name, "/metrics")?.body;
        let line = page.lines().find(|line| line.starts_with(gauge)).ok_or_else(|| format!("no {gauge}"))?;
        let number = line.rsplit(' ').next().and_then(|number| number.parse().ok());
        number.ok_or_else(|| format!("{line}: no number"))
    }

    /// Checks that records can be read and deleted on the full broker.
    fn check_reads_and_deletes(&self, broker: NodeName, partition: u32) -> Result<(), String> {
        let address = self.cluster.node(broker).address();
        let topic = self.topic()?.topic_id;
        self.runtime.block_on(async {
            let (batches, _) = wire::fetch(&address, topic.clone(), partition, 0).await?;
            if batches.is_empty() {
                return Err("nothing can be read".to_owned());
            }
            let deleted = wire::delete_records(&address, topic, partition, 0).await;
            deleted.map(|_| ()).map_err(|error| error.to_string())
        })
    }

    fn follows(&self, controller: NodeName) -> Result<(), String> {
        page_is_ok(&self.cluster.node(controller).metrics(), "/readyz")
    }
}
