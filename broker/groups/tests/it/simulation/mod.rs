//! A group of clients of every kind, with everything that happens to them, to topics and to the coordinator. Whatever happens, some
//! things hold.

mod classic;
mod clients;
mod cluster;
mod random;

use clients::{Client, Kind, Partition};
use cluster::Cluster;
use groups::{Request, RequestId, Response, Topics};
use kafka::messages::*;
use random::Random;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const TOPICS: [&str; 4] = ["a0", "a1", "b0", "b1"];
const STEP_MS: u64 = 250;

struct Simulation {
    random: Random,
    cluster: Cluster,
    clients: Vec<Client>,
    /// The kinds of clients that there are.
    kinds: Vec<Kind>,
    /// How many clients there were.
    started: usize,
    /// Open commits.
    commits: BTreeMap<RequestId, Vec<(Partition, i64)>>,
    /// What clients were told to be committed.
    committed: BTreeMap<Partition, i64>,
}

/// Offsets of a topic begin here, so that they differ from those of a former one with the same name.
fn first_offset(topic: Uuid) -> i64 {
    i64::try_from(topic.as_u64_pair().1).expect("few topics are created") * 1_000_000
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let kinds = [
            vec![Kind::Eager],
            vec![Kind::Cooperative],
            vec![Kind::Consumer],
            vec![Kind::Eager, Kind::Consumer],
            vec![Kind::Cooperative, Kind::Consumer],
        ];
        let mut cluster = Cluster::new(random.next());
        cluster.topics.set("a0", 3);
        cluster.topics.set("b0", 5);
        Self {
            kinds: kinds[random.below(kinds.len())].clone(),
            random,
            cluster,
            clients: Vec::new(),
            started: 0,
            commits: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    /// Lets a moment pass.
    fn step(&mut self) {
        self.cluster.ms += STEP_MS;
        self.cluster.tick();
        for at in 0..self.clients.len() {
            self.clients[at].act(&mut self.cluster);
            self.read(at);
        }
        for (id, response) in self.cluster.commit(&mut self.random) {
            self.deliver(id, response);
        }
        self.clients.retain(|client| !client.has_ended);
        let mut owners = BTreeMap::<Partition, &Client>::new();
        for client in self.clients.iter().filter(|client| client.is_owner()) {
            for partition in client.reads.keys() {
                let other = owners.insert(*partition, client);
                assert!(other.is_none(), "{partition:?} is read by two: {client:?} and {other:?}");
            }
        }
    }

    /// A client finds its positions, goes on reading, and commits.
    fn read(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if !client.is_member || client.act_at > self.cluster.ms + 5_000 {
            return;
        }
        let unknown = client.reads.iter().filter(|(_, position)| position.is_none()).map(|(partition, _)| *partition);
        let unknown = unknown.collect::<Vec<_>>();
        if !unknown.is_empty() && client.fetch.is_none() {
            let topic = |(topic_id, partition)| OffsetFetchRequestTopics {
                topic_id,
                partition_indexes: vec![partition],
                ..Default::default()
            };
            let topics = Some(unknown.into_iter().map(topic).collect());
            let request = OffsetFetchRequestGroup { group_id: "g".to_owned(), topics, ..Default::default() };
            client.fetch = Some(self.cluster.send(10, Request::FetchOffsets(request, true)));
        }
        if !self.random.one_in(8) {
            return;
        }
        let mut offsets = Vec::new();
        for (partition, position) in &mut client.reads {
            if let Some(position) = position {
                *position += self.random.ms(10).cast_signed();
                offsets.push((*partition, *position));
            }
        }
        let topic = |((topic_id, partition_index), committed_offset): &(Partition, i64)| OffsetCommitRequestTopic {
            topic_id: *topic_id,
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: *partition_index,
                committed_offset: *committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id_or_member_epoch: client.epoch,
            member_id: client.id.clone(),
            group_instance_id: client.instance.clone(),
            topics: offsets.iter().map(topic).collect(),
            ..Default::default()
        };
        self.commits.insert(self.cluster.send(10, Request::Commit(request)), offsets);
    }

    fn deliver(&mut self, id: RequestId, response: Response) {
        match response {
            Response::Commit(response) => self.note_commit(id, &response),
            Response::FetchOffsets(response) => self.note_offsets(id, response),
            response => {
                let Some(client) = self.clients.iter_mut().find(|client| client.call == Some(id)) else { return };
                if self.random.one_in(50) {
                    return client.lose_answers(self.cluster.ms);
                }
                client.hear(response, &mut self.cluster, &mut self.random);
            }
        }
    }

    fn note_commit(&mut self, id: RequestId, response: &OffsetCommitResponse) {
        let Some(offsets) = self.commits.remove(&id) else { return };
        let results = response.topics.iter().flat_map(|topic| &topic.partitions);
        for ((partition, offset), _) in offsets.into_iter().zip(results).filter(|(_, result)| result.error_code == 0) {
            let before = self.committed.insert(partition, offset);
            assert!(
                before.is_none_or(|before| before <= offset),
                "{partition:?} went from {before:?} back to {offset}"
            );
        }
    }

    fn note_offsets(&mut self, id: RequestId, response: OffsetFetchResponseGroup) {
        for topic in response.topics.iter().filter(|topic| self.cluster.topics.by_id(topic.topic_id).is_some()) {
            for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                let (key, offset) = ((topic.topic_id, partition.partition_index), partition.committed_offset);
                let known = self.committed.get(&key).copied().unwrap_or(-1);
                assert!(offset >= known, "{key:?} was committed at {known}, and is at {offset}");
                let first = first_offset(topic.topic_id);
                assert!(offset == -1 || (first..first + 1_000_000).contains(&offset), "that is another topic's offset");
                let client = self.clients.iter_mut().find(|client| client.fetch == Some(id));
                if let Some(position) = client.and_then(|client| client.reads.get_mut(&key)) {
                    *position = Some(offset.max(first));
                }
            }
        }
        self.clients.iter_mut().filter(|client| client.fetch == Some(id)).for_each(|client| client.fetch = None);
    }

    fn start(&mut self, instance: Option<String>) {
        self.started += 1;
        let kind = self.kinds[self.random.below(self.kinds.len())];
        let client = Client::new(kind, instance, self.started, self.cluster.ms);
        self.clients.push(client);
        self.subscribe(self.clients.len() - 1);
    }

    fn subscribe(&mut self, at: usize) {
        let topics = TOPICS.iter().filter(|_| self.random.one_in(2)).map(|topic| (*topic).to_owned());
        let topics = topics.collect::<BTreeSet<_>>();
        let prefix = self.random.one_in(3).then_some('a');
        self.clients[at].subscribe(topics, prefix);
    }

    /// Something happens.
    fn disturb(&mut self) {
        let at = self.random.below(self.clients.len().max(1));
        let event = self.random.below(12);
        match event {
            0..=2 if self.clients.len() < 7 => {
                let instance = format!("instance-{}", self.random.below(4));
                let is_free = self.clients.iter().all(|client| client.instance.as_ref() != Some(&instance));
                let instance = (is_free && self.random.one_in(2)).then_some(instance);
                self.start(instance);
            }
            3 => self.change_topics(),
            4 => {
                self.cluster.fail_over(&mut self.random);
                self.commits.clear();
                let now = self.cluster.ms;
                self.clients.iter_mut().for_each(|client| client.lose_answers(now));
            }
            5 => self.cluster.check_records(&mut self.random),
            _ if self.clients.is_empty() => {}
            6 => drop(self.clients.remove(at)),
            7 => self.clients.remove(at).leave(&mut self.cluster),
            8 | 9 => {
                // Shorter than a session, or longer than anything that waits for it.
                let pause = self.random.ms(if event == 8 { 8_000 } else { 40_000 });
                let client = &mut self.clients[at];
                client.is_prompt = false;
                client.lose_answers(self.cluster.ms);
                client.act_at = self.cluster.ms + pause;
            }
            10 => self.subscribe(at),
            _ => self.restart(at),
        }
    }

    /// A process is replaced by another one with the same instance id, which may use another protocol.
    fn restart(&mut self, at: usize) {
        let instance = self.clients[at].instance.clone();
        // A classic one may not even have noticed.
        if self.kinds.contains(&Kind::Consumer) || instance.is_none() || self.random.one_in(2) {
            let former = self.clients.remove(at);
            if self.random.one_in(2) {
                former.leave(&mut self.cluster);
            }
        }
        for client in self.clients.iter_mut().filter(|client| instance.is_some() && client.instance == instance) {
            // Without an id it would be the newest one again.
            (client.is_replaced, client.has_ended) = (true, client.id.is_empty());
        }
        self.start(instance);
    }

    fn change_topics(&mut self) {
        let name = TOPICS[self.random.below(TOPICS.len())];
        match self.cluster.topics.by_name(name).map(|topic| topic.partitions) {
            Some(_) if self.random.one_in(2) => self.cluster.topics.delete(name),
            Some(partitions) => self.cluster.topics.set(name, partitions + 1),
            None => self.cluster.topics.set(name, 1 + u32::try_from(self.random.below(5)).expect("it is small")),
        }
        self.clients.iter_mut().for_each(|client| client.see_topics(&self.cluster.topics));
    }

    /// Nothing happens any more: everybody finds its part, and the group comes to rest.
    fn come_to_rest(&mut self) {
        for _ in 0..100_000 / STEP_MS {
            self.step();
        }
        let group: Vec<ListedGroup> = self.cluster.ask(5, Request::List(ListGroupsRequest::default()));
        let expected = if self.clients.is_empty() { "Empty" } else { "Stable" };
        assert!(group.iter().all(|group| group.group_state == expected), "{group:?}: {:#?}", self.clients);
        for topic in self.cluster.topics.names().filter_map(|name| self.cluster.topics.by_name(name)) {
            let readers = self.clients.iter().filter(|client| client.subscribes(topic.name)).collect::<Vec<_>>();
            for partition in 0..i32::try_from(topic.partitions).expect("it is small") {
                let reads = readers.iter().filter(|client| client.reads.contains_key(&(topic.id, partition))).count();
                assert_eq!(reads, readers.len().min(1), "{partition} of {topic:?} has no reader: {:#?}", self.clients);
            }
        }
        self.cluster.check_records(&mut self.random);
    }

    /// Everybody dies: nothing remains but offsets.
    fn end(&mut self) {
        self.clients.clear();
        for _ in 0..60 {
            self.cluster.ms += 1_000;
            self.cluster.tick();
        }
        let written = self.cluster.log_len();
        let groups: Vec<ListedGroup> = self.cluster.ask(5, Request::List(ListGroupsRequest::default()));
        assert!(groups.iter().all(|group| group.group_state == "Empty"), "{groups:?}");
        self.cluster.ms += 60_000;
        self.cluster.tick();
        assert_eq!(self.cluster.log_len(), written, "a group without members is at rest");
        for ((topic_id, partition), offset) in &self.committed {
            if self.cluster.topics.by_id(*topic_id).is_none() {
                continue;
            }
            let partition_indexes = vec![*partition];
            let topic = OffsetFetchRequestTopics { topic_id: *topic_id, partition_indexes, ..Default::default() };
            let request =
                OffsetFetchRequestGroup { group_id: "g".to_owned(), topics: Some(vec![topic]), ..Default::default() };
            let response: OffsetFetchResponseGroup = self.cluster.ask(10, Request::FetchOffsets(request, true));
            assert!(response.topics[0].partitions[0].committed_offset >= *offset);
        }
    }
}

fn run(seed: u64) {
    let mut simulation = Simulation::new(seed);
    for _ in 0..2 {
        for _ in 0..250 {
            if simulation.random.one_in(8) {
                simulation.disturb();
            }
            simulation.step();
        }
        simulation.come_to_rest();
    }
    simulation.end();
}

#[test]
fn members_share_partitions_without_conflict_and_come_to_rest_whatever_happens() {
    let first = std::env::var("SEAWALL_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(0_u64);
    for seed in first..first + 30 {
        if let Err(panic) = std::panic::catch_unwind(|| run(seed)) {
            eprintln!("seed {seed}");
            std::panic::resume_unwind(panic);
        }
    }
}
