"""A link with 1,000 partitions, 150 ms and 10 MB/s: its RPO, the pause of a switchover, and the time that a failover takes.

`rewinds` is the worst case of a failover: a transaction has been committed in all those partitions since the last cut."""

import argparse
import random
import threading
import time
from collections import defaultdict
from itertools import pairwise

from confluent_kafka import KafkaError, Message, Producer
from failover import FAILOVER_GOAL, fail_over
from regions import Regions, started
from switchover import PAUSE_GOAL
from testkit.checks import Failure, wait_for
from testkit.report import Figure
from testkit.seawall import LINK, crash

TOPIC = "wide"
PARTITIONS = 1_000
RECORD = random.randbytes(10_000)
WATCHED_SECONDS = 10
RPO_GOAL = 2


def longest_gap(times: list[float], since: float) -> float:
    return max(later - earlier for earlier, later in pairwise([*times, time.monotonic()]) if later > since)


class Load(threading.Thread):
    """Writes to one partition after another, so that each record is a batch of its own."""

    def __init__(self, brokers: str, rate: int) -> None:
        super().__init__(daemon=True)
        self.rate = rate
        # Not idempotent: librdkafka sends a request for each partition, and would then have only five under way to each broker.
        self.producer = Producer({"bootstrap.servers": brokers, "log_level": 0})
        self.times: list[float] = []
        self.by_partition: dict[int | None, list[float]] = defaultdict(list)
        self.errors: list[KafkaError] = []
        self.is_over = False
        self.start()

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.times.append(time.monotonic())
            self.by_partition[message.partition()].append(self.times[-1])

    def longest_gap(self, since: float) -> float:
        """The longest time without an acknowledgement in any one partition."""
        return max(longest_gap(times, since) for times in self.by_partition.values())

    def run(self) -> None:
        began, sent = time.monotonic(), 0
        while not self.is_over:
            while sent < (time.monotonic() - began) * self.rate:
                self.producer.produce(TOPIC, RECORD, partition=sent % PARTITIONS, on_delivery=self.delivered)
                sent += 1
            time.sleep(0.02)
            self.producer.poll(0)
        self.producer.purge()


def rpo(regions: Regions, mirror: str) -> float:
    return float(regions[mirror].view("link list")["links"][0]["rpo_seconds"])


def catch_up(options: argparse.Namespace, regions: Regions, mirror: str) -> float:
    """Waits until the mirror has all that has been written so far. Returns the highest RPO meanwhile."""
    began, ages = time.monotonic(), []

    def has_later_cut() -> bool:
        waited = time.monotonic() - began
        ages.append(rpo(regions, mirror))
        return ages[-1] < waited

    wait_for(f"{mirror} has caught up", options.patience, has_later_cut)
    return max(ages)


def watch(regions: Regions, load: Load) -> list[Figure]:
    began, acknowledged, ages = time.monotonic(), len(load.times), []
    while time.monotonic() < began + WATCHED_SECONDS:
        ages.append(rpo(regions, "west"))
        # At random moments, since the RPO rises and falls with the cuts.
        time.sleep(random.uniform(0, 0.4))
    megabytes = (len(load.times) - acknowledged) * len(RECORD) / 1e6
    return [
        Figure("acknowledged, MB/s", megabytes / (time.monotonic() - began), 0.95 * load.rate * len(RECORD) / 1e6, more_is_better=True),
        Figure("longest gap in one partition before the switchover, s", load.longest_gap(began)),
        Figure("median RPO, s", sorted(ages)[len(ages) // 2]),
        Figure("highest RPO, s", max(ages), RPO_GOAL),
    ]


def switch(options: argparse.Namespace, regions: Regions, load: Load) -> list[Figure]:
    began = time.monotonic()
    regions["west"].command(f"link switchover {LINK} --yes")
    ended = time.monotonic()

    def waiting() -> int:
        return sum(times[-1] < ended for times in load.by_partition.values())

    wait_for(lambda: f"{waiting()} more partitions take writes again", options.patience, lambda: not waiting())
    if load.errors:
        raise Failure(f"the producer has given up a record: {load.errors[0]}")
    return [
        Figure("pause of writes in a switchover, s", longest_gap(load.times, began), PAUSE_GOAL),
        Figure("longest gap in one partition during the switchover, s", load.longest_gap(began), PAUSE_GOAL),
        Figure("highest RPO while the old owner begins to copy, s", catch_up(options, regions, "east")),
    ]


def time_failover(options: argparse.Namespace, regions: Regions, to: str, may_be_partial: bool = False) -> list[Figure]:
    began = time.monotonic()
    fail_over(regions, to, may_be_partial)
    written: list[float] = []

    def delivered(error: KafkaError | None, _: Message) -> None:
        if not error:
            written.append(time.monotonic())

    producer = Producer({"bootstrap.servers": regions[to].bootstrap, "log_level": 0})
    for partition in range(PARTITIONS):
        producer.produce(TOPIC, "x", partition=partition, on_delivery=delivered)
    producer.flush(options.patience)
    if len(written) < PARTITIONS:
        raise Failure(f"only {len(written)} partitions take writes after the failover")
    return [
        Figure("from `link failover` to the first write, s", written[0] - began, FAILOVER_GOAL),
        Figure("from `link failover` to a write in every partition, s", written[-1] - began, FAILOVER_GOAL),
    ]


def run(options: argparse.Namespace) -> list[Figure]:
    with started(options) as regions:
        regions["east"].command(f"topic create {TOPIC} --partitions {PARTITIONS}")
        regions["west"].await_mirror(1)
        load = Load(regions["east"].bootstrap, options.rate)
        try:
            # The first write to a partition takes longest, and leaves a backlog.
            wait_for("every partition has records", options.patience, lambda: len(load.by_partition) == PARTITIONS)
            wait_for("the producer has caught up", options.patience, lambda: len(load.producer) < load.rate / 2)
            figures = [Figure("highest RPO while the mirror begins to copy, s", catch_up(options, regions, "west"))]
            figures += watch(regions, load)
            figures += switch(options, regions, load)
            print(", ".join(f"{figure.what} {figure.value:.2f}" for figure in figures), flush=True)
            crash(regions["west"].pids())
        finally:
            load.is_over = True
        return figures + time_failover(options, regions, "east")


def commit_to_all(options: argparse.Namespace, producer: Producer) -> None:
    producer.begin_transaction()
    for partition in range(PARTITIONS):
        producer.produce(TOPIC, "x", partition=partition)
    producer.commit_transaction(options.patience)


def rewinds(options: argparse.Namespace) -> list[Figure]:
    with started(options) as regions:
        regions["east"].command(f"topic create {TOPIC} --partitions {PARTITIONS}")
        regions["east"].command("topic create single --partitions 9 --replicas 1")
        regions["west"].await_mirror(2)
        producer = Producer({"bootstrap.servers": regions["east"].bootstrap, "log_level": 0, "transactional.id": TOPIC})
        producer.init_transactions(options.patience)
        commit_to_all(options, producer)
        catch_up(options, regions, "west")
        # There are no cuts while a partition lacks a leader, but the others are still copied.
        pids, lost = regions["east"].pids(), regions["east"].pid(1)
        crash([lost])
        commit_to_all(options, producer)

        def is_beyond_cut() -> bool:
            plan = regions["west"].view(f"link failover {LINK} --dry-run")
            return sum(partition["rewound_records"] > 0 for partition in plan["partitions"]) == PARTITIONS

        wait_for("every partition has a commit beyond the cut", options.patience, is_beyond_cut, 0.5)
        crash([pid for pid in pids if pid != lost])
        figures = time_failover(options, regions, "west", may_be_partial=True)
        rewound = sum(partition["rewound_records"] > 0 for partition in regions["west"].link()["last_switch"]["partitions"])
        return [*figures, Figure("rewound partitions", rewound, PARTITIONS, more_is_better=True)]
