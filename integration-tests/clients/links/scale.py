"""A link with 1,000 partitions, 150 ms and 10 MB/s: its RPO, the pause of a switchover, and the time that a failover takes."""

import argparse
import random
import threading
import time
from collections import defaultdict
from itertools import pairwise

from confluent_kafka import KafkaError, Message, Producer
from failover import FAILOVER_GOAL, fail_over, kill
from regions import LINK, Failure, Figure, Regions, started, wait_for
from switchover import PAUSE_GOAL

TOPIC = "wide"
PARTITIONS = 1_000
RECORD = random.randbytes(10_000)
RECORDS_PER_SECOND = 1_000
WATCHED_SECONDS = 10
RPO_GOAL = 2


def longest_gap(times: list[float], since: float) -> float:
    return max(later - earlier for earlier, later in pairwise([*times, time.monotonic()]) if later > since)


class Load(threading.Thread):
    """Writes to one partition after another, so that each gets a batch every second."""

    def __init__(self, brokers: str) -> None:
        super().__init__(daemon=True)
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
            while sent < (time.monotonic() - began) * RECORDS_PER_SECOND:
                self.producer.produce(TOPIC, RECORD, partition=sent % PARTITIONS, on_delivery=self.delivered)
                sent += 1
            time.sleep(0.02)
            self.producer.poll(0)
        self.producer.purge()


def watch(regions: Regions, load: Load) -> list[Figure]:
    began, acknowledged, ages = time.monotonic(), len(load.times), []
    while time.monotonic() < began + WATCHED_SECONDS:
        ages.append(regions.view("west", "link list")["links"][0]["rpo_seconds"])
        # At random moments, since the RPO rises and falls with the cuts.
        time.sleep(random.uniform(0, 0.4))
    megabytes = (len(load.times) - acknowledged) * len(RECORD) / 1e6
    return [
        Figure("acknowledged, MB/s", megabytes / (time.monotonic() - began), 9.5, more_is_better=True),
        Figure("longest gap in one partition before the switchover, s", load.longest_gap(began)),
        Figure("median RPO, s", sorted(ages)[len(ages) // 2]),
        Figure("highest RPO, s", max(ages), RPO_GOAL),
    ]


def switch(options: argparse.Namespace, regions: Regions, load: Load) -> list[Figure]:
    began = time.monotonic()
    regions.command("west", f"link switchover {LINK} --yes")
    ended = time.monotonic()

    def waiting() -> int:
        return sum(times[-1] < ended for times in load.by_partition.values())

    wait_for(lambda: f"{waiting()} more partitions take writes again", options.patience, lambda: not waiting())
    if load.errors:
        raise Failure(f"the producer has given up a record: {load.errors[0]}")
    return [
        Figure("pause of writes in a switchover, s", longest_gap(load.times, began), PAUSE_GOAL),
        Figure("longest gap in one partition during the switchover, s", load.longest_gap(began)),
    ]


def fail_back(options: argparse.Namespace, regions: Regions, load: Load) -> list[Figure]:
    regions.await_mirror("east", 1)
    kill(regions, "west")
    load.is_over = True
    began = time.monotonic()
    fail_over(regions, "east")
    written: list[float] = []

    def delivered(error: KafkaError | None, _: Message) -> None:
        if not error:
            written.append(time.monotonic())

    producer = Producer({"bootstrap.servers": regions.bootstrap("east"), "log_level": 0})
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
        regions.command("east", f"topic create {TOPIC} --partitions {PARTITIONS}")
        regions.await_mirror("west", 1)
        load = Load(regions.bootstrap("east"))
        try:
            # The first write to a partition takes longest, and leaves a backlog.
            wait_for("every partition has records", options.patience, lambda: len(load.by_partition) == PARTITIONS)
            wait_for("the producer has caught up", options.patience, lambda: len(load.producer) < RECORDS_PER_SECOND / 2)
            regions.await_mirror("west", 1)
            figures = watch(regions, load)
            figures += switch(options, regions, load)
            print(", ".join(f"{figure.what} {figure.value:.2f}" for figure in figures), flush=True)
            return figures + fail_back(options, regions, load)
        finally:
            load.is_over = True
