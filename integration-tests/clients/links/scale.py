"""A link with 1,000 partitions, 150 ms and 10 MB/s: its RPO, the pause of a switchover, and the time that a failover takes."""

import argparse
import random
import threading
import time
from itertools import pairwise

from confluent_kafka import KafkaError, Message, Producer
from failover import FAILOVER_GOAL, fail_over, kill
from regions import LINK, Failure, Figure, Regions, started, wait_for
from switchover import PAUSE_GOAL

TOPIC = "wide"
PARTITIONS = 1_000
RECORD = random.randbytes(10_000)
RECORDS_PER_SECOND = 1_000
WATCHED_SECONDS = 20
RPO_GOAL = 2


class Load(threading.Thread):
    """Writes to one partition after another, so that each gets a batch every second."""

    def __init__(self, brokers: str) -> None:
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True, "linger.ms": 50, "log_level": 0})
        self.times: list[float] = []
        self.errors: list[KafkaError] = []
        self.is_over = False
        self.start()

    def delivered(self, error: KafkaError | None, _: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.times.append(time.monotonic())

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
        Figure("median RPO, s", sorted(ages)[len(ages) // 2]),
        Figure("highest RPO, s", max(ages), RPO_GOAL),
    ]


def switch(options: argparse.Namespace, regions: Regions, load: Load) -> Figure:
    began = time.monotonic()
    regions.command("west", f"link switchover {LINK} --yes")
    ended = time.monotonic()
    wait_for("the producer has caught up", options.patience, lambda: load.times[-1] > ended + 3 and len(load.producer) < PARTITIONS)
    if load.errors:
        raise Failure(f"the producer has given up a record: {load.errors[0]}")
    pause = max(later - earlier for earlier, later in pairwise(list(load.times)) if later > began)
    return Figure("pause of writes in a switchover, s", pause, PAUSE_GOAL)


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
            wait_for("every partition has records", options.patience, lambda: len(load.times) > 3 * PARTITIONS)
            regions.await_mirror("west", 1)
            figures = watch(regions, load)
            print(*figures, sep="\n", flush=True)
            return [*figures, switch(options, regions, load), *fail_back(options, regions, load)]
        finally:
            load.is_over = True
