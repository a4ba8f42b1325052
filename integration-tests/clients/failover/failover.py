"""Kills a member of a consumer group of four, then a broker, then the group's coordinator, while records are written all the time. Fails if
a record is missed, if one is read again after it was committed, or if something takes longer than it may. Then it moves the
coordinator of consumers that use assign(), which have to start at the committed offset all the same."""

import argparse
import json
import pathlib
import subprocess
import sys
import threading
import time
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition
from testkit.checks import expect, wait_for
from testkit.cluster import PARTITIONS, coordinating_partition
from testkit.report import scratch
from testkit.seawall import Dev, crash

MEMBERS = 4
# The group of each protocol. Their names have the same hash, so they always have the same coordinator.
GROUPS = {"classic": "failover-Aa", "consumer": "failover-BB"}
SESSION = 6  # The session timeout of members, in seconds.
# Under the consumer protocol, brokers set what classic members choose in member.py.
TIMERS = {"min.heartbeat.interval.ms": 500, "heartbeat.interval.ms": 500, "min.session.timeout.ms": 6_000, "session.timeout.ms": 6_000}
REBALANCED = 1  # within this after the end of a session
COMMITS = 3  # work again within this after the coordinator's death
PAUSE = 0.5  # of a member. Processes may have to wait for a processor for so long.
INTERVAL = 0.02  # between two records of a partition
SETTLED = 1  # How long others are watched once everything works again.
PATIENCE = 30  # for the last records
OFFSETS = "__consumer_offsets"


class Writer(threading.Thread):
    """Writes numbered records to all partitions in turn."""

    def __init__(self, brokers, topic):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": brokers, "log_level": 2, "enable.idempotence": True, "linger.ms": 0})
        self.topic = topic
        self.next = 0
        self.acknowledged = {}  # Times by number.
        self.errors = []
        self.is_over = threading.Event()

    def delivered(self, error, message):
        if error is None:
            self.acknowledged[int(message.value())] = time.monotonic()
        else:
            self.errors.append(str(error))

    def run(self):
        due = time.monotonic()
        while not self.is_over.is_set():
            for partition in range(PARTITIONS):
                self.producer.produce(self.topic, str(self.next), partition=partition, on_delivery=self.delivered)
                self.next += 1
            due += INTERVAL
            self.producer.poll(0)
            while (rest := due - time.monotonic()) > 0:
                self.producer.poll(rest)

    def end(self):
        self.is_over.set()
        self.join()
        left = self.producer.flush(PATIENCE)
        if left or self.errors:
            sys.exit(f"failover: {left} records were not written, {len(self.errors)} were refused: {self.errors[:1]}")


class Member:
    """A consumer in a process of its own, and what it has told."""

    def __init__(self, *arguments):
        command = [sys.executable, pathlib.Path(__file__).with_name("member.py"), *arguments]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.owned = []
        self.newest = {}  # The last number read of each partition.
        self.last_commit = 0  # When the last one that succeeded had begun.
        self.events = []  # Everything read and committed.
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        for line in self.process.stdout:
            now, kind, *event = json.loads(line)
            if kind == "owns":
                [self.owned] = event
                continue
            partition, _, value = event
            if kind == "read":
                self.newest[partition] = value
            else:
                self.last_commit = value
            self.events.append((now, kind, *event))

    def kill(self):
        self.process.kill()
        self.process.wait()


class Fault:
    """What was killed, when, and which partitions lost their reader or leader by it."""

    def __init__(self, name, touched, survivors, limits):
        self.name = name
        self.touched = touched
        self.survivors = survivors
        self.limits = limits  # for the columns of the table

    def has_happened(self, writer):
        self.begin = time.monotonic()
        self.first = writer.next  # The number of the first record written afterwards.

    def is_overcome(self):
        newest = [max(member.newest.get(partition, -1) for member in self.survivors) for partition in range(PARTITIONS)]
        return min(newest) >= self.first and all(member.last_commit > self.begin for member in self.survivors)

    def pause(self, member, acknowledged):
        """The longest time in which a member read nothing, although there was a record in a partition that had lost nothing."""
        longest, before = 0, self.begin
        for at, kind, partition, _, number in member.events:
            if kind != "read" or at <= self.begin:
                continue
            if partition not in self.touched:
                longest = max(longest, at - max(before, acknowledged.get(number, at)))
            before = at
            if at > self.end:
                break
        return longest

    def measure(self, writer, read_at):
        """Seconds until all partitions were read again and until all members had committed again, and the longest pause of a member."""
        later = [(number % PARTITIONS, at) for number, at in read_at.items() if number >= self.first]
        read = max(min(at for partition, at in later if partition == wanted) for wanted in range(PARTITIONS))

        def first_commit(member):
            return min(at for at, kind, *event in member.events if kind == "committed" and event[2] > self.begin)

        pauses = [self.pause(member, writer.acknowledged) for member in self.survivors]
        return read - self.begin, max(map(first_commit, self.survivors)) - self.begin, max(pauses)


def follow(members):
    """When each record was read first, by number, and how many were read again after they had been committed."""
    read_at, offsets, committed, repeated = {}, {}, {}, 0
    for now, kind, partition, offset, value in sorted(event for member in members for event in member.events):
        if kind == "committed":
            committed[partition] = max(offset, committed.get(partition, 0))
        elif value not in read_at:
            read_at[value], offsets[value] = now, offset
        elif offsets[value] < committed.get(partition, 0):
            repeated += 1
    return read_at, repeated


class Cluster(Dev):
    def coordinator(self, group):
        return self.admin.describe_consumer_groups([group])[group].result().coordinator.id

    def is_in_sync(self, topic):
        partitions = self.admin.list_topics(topic, timeout=PATIENCE).topics[topic].partitions.values()
        return all(len(partition.isrs) == len(partition.replicas) for partition in partitions)

    def led_by(self, broker, topic):
        return [partition for partition, leader in enumerate(self.leaders(topic)) if leader == broker]


def kill(pids, faults, writer):
    """Kills these processes, and waits until each group has overcome its fault. Returns the faults."""
    crash(pids)
    for fault in faults:
        fault.has_happened(writer)
    wait_for(f"all is read and committed again after the {faults[0].name} was killed", 120, lambda: all(map(Fault.is_overcome, faults)))
    time.sleep(SETTLED)
    for fault in faults:
        fault.end = time.monotonic()
    return faults


def kill_all(cluster, topic, writer, groups):
    """Kills one after the other. `groups` has the members of each protocol. Returns what happened to each group."""

    def is_ready(members):
        return all(member.owned and member.last_commit for member in members) and sum(len(member.owned) for member in members) == PARTITIONS

    def kill_broker(name, broker, limits):
        touched = cluster.led_by(broker, topic)
        return kill([cluster.pid(broker)], [Fault(name, touched, members, limits) for members in survivors], writer)

    cluster.wait("all partitions have a reader, and all members commit", lambda: all(map(is_ready, groups.values())))
    victims = [max(members, key=lambda member: len(member.owned)) for members in groups.values()]
    survivors = [[member for member in members if member not in victims] for members in groups.values()]
    deaths = [Fault("member", victim.owned, members, (SESSION + REBALANCED, None, PAUSE)) for victim, members in zip(victims, survivors)]
    faults = [kill([victim.process.pid for victim in victims], deaths, writer)]

    any_group = GROUPS[next(iter(groups))]
    coordinator = cluster.coordinator(any_group)
    others = [broker for broker in (1, 2, 3) if broker != coordinator]
    broker = max(others, key=lambda broker: len(cluster.led_by(broker, topic)))
    faults.append(kill_broker("broker", broker, (None, None, PAUSE)))
    cluster.dev("start", f"broker-{broker}")
    cluster.wait("all replicas are in sync", lambda: cluster.is_in_sync(topic) and cluster.is_in_sync(OFFSETS))

    faults.append(kill_broker("coordinator", cluster.coordinator(any_group), (None, COMMITS, PAUSE)))
    return dict(zip(groups, zip(*faults)))


def table(protocol, rows):
    """The measurements with their limits. Returns whether all were kept."""
    print(f"\n{protocol + ' protocol, seconds':30}{'all read again':>18}{'commits again':>18}{'pause of members':>18}")
    are_kept = True
    for fault, measured in rows:
        cells = []
        for seconds, limit in zip(measured, fault.limits):
            is_kept = limit is None or seconds <= limit
            are_kept &= is_kept
            cells.append(f"{seconds:.2f}" + ("" if limit is None else f" ({'' if is_kept else 'NOT '}{limit})"))
        print(f"{fault.name + ' killed':30}" + "".join(f"{cell:>18}" for cell in cells))
    return are_kept


def run(cluster, protocols, outcomes_only):
    """Returns whether the groups lost nothing and, unless only outcomes count, were quick enough."""
    cluster.command("config", "set", *(f"group.consumer.{key}={value}" for key, value in TIMERS.items()))
    topic = cluster.create_topic()
    writer, groups = Writer(cluster.bootstrap, topic), {}

    def missed(members):
        return len(writer.acknowledged.keys() - follow(members)[0].keys())

    writer.start()
    try:
        for protocol in protocols:
            groups[protocol] = [Member(cluster.bootstrap, topic, GROUPS[protocol], protocol) for _ in range(MEMBERS)]
        faults = kill_all(cluster, topic, writer, groups)
        writer.end()
        deadline = time.monotonic() + PATIENCE
        while any(map(missed, groups.values())) and time.monotonic() < deadline:
            time.sleep(SETTLED)
    finally:
        for members in groups.values():
            for member in members:
                member.kill()
    passed = True
    for protocol, members in groups.items():
        read_at, repeated = follow(members)
        are_kept = table(protocol, [(fault, fault.measure(writer, read_at)) for fault in faults[protocol]])
        print(f"{len(writer.acknowledged)} records: {missed(members)} missed, {repeated} read again after they were committed")
        passed &= (are_kept or outcomes_only) and missed(members) == 0 and repeated == 0
    assign_after_move(cluster, topic)
    return passed


def assign_after_move(cluster, topic):
    """Consumers outside of a group send no heartbeats, so they first ask the former coordinator for their offsets."""
    group = "assigned"
    options = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"}

    def connected(isolation):
        consumer = Consumer(cluster.client | options | {"isolation.level": isolation})
        consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
        return consumer

    def coordinator():
        leaders = cluster.leaders(OFFSETS)
        return leaders[coordinating_partition(group, len(leaders))]

    def first_record(consumer):
        message = consumer.poll(0.1)
        return [message.offset()] if message is not None and message.error() is None else None

    consumers = {isolation: connected(isolation) for isolation in ("read_uncommitted", "read_committed")}
    former = coordinator()
    cluster.command(f"broker demote {former}")
    cluster.wait("the coordinator has moved", lambda: coordinator() not in (former, -1))
    for isolation, consumer in consumers.items():
        consumer.assign([TopicPartition(topic, 0)])
        found = wait_for(f"a record arrives under {isolation}", PATIENCE, partial(first_record, consumer), 0)
        expect(f"the first offset under {isolation}", found, [1])
        consumer.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--protocol", choices=GROUPS, help="[default: a group of each, side by side]")
    parser.add_argument("--program", type=pathlib.Path, required=True, metavar="FILE", help="the program seawall")
    parser.add_argument("--outcomes-only", action="store_true", help="only print how long everything takes")
    options = parser.parse_args()
    with scratch("failover") as folder, Cluster(options.program, folder) as cluster:
        passed = run(cluster, [options.protocol] if options.protocol else GROUPS, options.outcomes_only)
    sys.exit(0 if passed else "\nfailover: a limit was exceeded, or records were lost or repeated")


if __name__ == "__main__":
    main()
