"""Grows a cluster from three brokers to six under load, and measures what the balancer does. Sizes and traffic are computed from what the
producer has sent and from Kafka's metadata, and not from the balancer's own reports."""

import statistics
import sys
import threading
import time
from collections.abc import Iterable
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient
from testkit.checks import Failure, wait_for
from testkit.sites import Sites

PARTITIONS = 36
RECORD = b"x" * 10_000
# The share of each partition in size and traffic. The largest is 36 times the smallest.
WEIGHTS = [number + 1 for number in range(PARTITIONS)]
INITIAL_RECORDS_PER_WEIGHT = 40
RECORDS_PER_SECOND = 150
# The balancer waits 20 s for new brokers to settle. That time gives the p99 before, with the same processes on the machine.
BASELINE_SECONDS_MIN = 12
# A change shows in the metadata at most this long after it has begun to delay records, and delays none for longer afterwards.
CHANGE_SECONDS = 1
# The balancer is asked whether it is done once nothing has moved for this long, so that asking delays few records.
ASK_AFTER_SECONDS = 3

Placement = list[tuple[int, tuple[int, ...]]]  # leader and replicas of each partition


class Delivery(NamedTuple):
    sent: float
    seconds: float
    partition: int


class Load:
    def __init__(self, brokers: str) -> None:
        self.producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True, "log_level": 0})
        self.records = [0] * PARTITIONS
        self.deliveries: list[Delivery] = []
        self.errors: list[KafkaError] = []
        self.stop = threading.Event()
        for partition, weight in enumerate(WEIGHTS):
            for _ in range(weight * INITIAL_RECORDS_PER_WEIGHT):
                self.send(partition, time.monotonic())
            self.producer.flush()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def send(self, partition: int, due: float) -> None:
        def delivered(error: KafkaError | None, _: Message) -> None:
            if error:
                self.errors.append(error)
            self.deliveries.append(Delivery(due, time.monotonic() - due, partition))

        self.records[partition] += 1
        self.producer.produce("orders", RECORD, partition=partition, on_delivery=delivered)

    def run(self) -> None:
        """Sends on a fixed schedule, however slow the cluster is. It waits in `poll`, so that an answer is timed when it arrives."""
        due = time.monotonic()
        while not self.stop.is_set():
            self.send(min(range(PARTITIONS), key=lambda partition: self.records[partition] / WEIGHTS[partition]), due)
            due += 1 / RECORDS_PER_SECOND
            while (left := due - time.monotonic()) > 0:
                self.producer.poll(max(left, 0.001))

    def finish(self) -> None:
        self.stop.set()
        self.thread.join()
        if unanswered := self.producer.flush(30):
            raise Failure(f"{unanswered} records were not answered")
        if self.errors:
            raise Failure(f"{len(self.errors)} records were not delivered: {self.errors[0]}")

    def between(self, begin: float, end: float) -> list[Delivery]:
        return [delivery for delivery in self.deliveries if begin <= delivery.sent <= end]


class Watch:
    """Follows the placement through a client of its own. Asking through the producer would tell it of new leaders early."""

    def __init__(self, brokers: str) -> None:
        self.admin = AdminClient({"bootstrap.servers": brokers, "log_level": 0})
        self.placement = self.read()
        # Partitions grow meanwhile, each by its weight. So what is copied is counted in weights, too.
        self.copied = 0
        self.changes: list[tuple[float, int]] = []  # time and partition

    def read(self) -> Placement:
        partitions = self.admin.list_topics("orders", 30).topics["orders"].partitions
        return [(partitions[number].leader, tuple(partitions[number].replicas)) for number in range(PARTITIONS)]

    def update(self) -> None:
        placement = self.read()
        for number, (old, new) in enumerate(zip(self.placement, placement, strict=True)):
            if new != old:
                self.copied += len(set(new[1]) - set(old[1])) * WEIGHTS[number]
                self.changes.append((time.monotonic(), number))
        self.placement = placement


def p99(deliveries: Iterable[Delivery]) -> float:
    return statistics.quantiles([delivery.seconds for delivery in deliveries], n=100)[98]


def deviation(shares: list[int]) -> float:
    mean = statistics.mean(shares)
    return max(abs(share - mean) for share in shares) / mean


def await_balance(cluster: Sites, watch: Watch) -> None:
    """Waits until the balancer has moved something and says that it is done, and every partition has its preferred leader."""
    asked = 0.0

    def is_balanced() -> bool:
        nonlocal asked
        watch.update()
        if not watch.changes or time.monotonic() - max(asked, watch.changes[-1][0]) < ASK_AFTER_SECONDS:
            return False
        if any(len(replicas) != 3 or leader != replicas[0] for leader, replicas in watch.placement):
            return False
        asked = time.monotonic()
        return bool(cluster.view("balance status")["state"] == "balanced")

    wait_for("the balancer moves replicas and comes to rest", 600, is_balanced)
    watch.update()


def explain(moving: list[Delivery], changes: list[tuple[float, int]], baseline: float) -> str:
    """Tells records that a change of their own partition has delayed from those that copies of others have."""
    slow = [delivery for delivery in moving if delivery.seconds > 2 * baseline]
    own = sum(any(number == partition and abs(at - sent) <= CHANGE_SECONDS for at, number in changes) for sent, _, partition in slow)
    longest = max(delivery.seconds for delivery in moving)
    return (
        f"p99 was {baseline * 1000:.0f} ms before and {p99(moving) * 1000:.0f} ms meanwhile; the longest wait was {longest * 1000:.0f} ms. "
        f"{len(slow)} of {len(moving)} records took more than twice the p99 before, {own} of them while their own partition changed."
    )


def grow(cluster: Sites, quiet_seconds: float) -> dict[str, tuple[float, float]]:
    """Returns each figure with its goal. Once the balancer says that it is done, nothing may move for `quiet_seconds`."""
    cluster.command(f"topic create orders --partitions {PARTITIONS}")
    load, watch = Load(cluster.bootstrap), Watch(cluster.bootstrap)
    cluster.add_brokers([(1, 2), (2, 2), (3, 2)])
    added = time.monotonic()
    await_balance(cluster, watch)
    changes, quiet_until = list(watch.changes), time.monotonic() + quiet_seconds
    while time.monotonic() < quiet_until:
        time.sleep(0.1)
        watch.update()
    load.finish()

    began, ended = changes[0][0] - CHANGE_SECONDS, changes[-1][0] + CHANGE_SECONDS
    if began - added < BASELINE_SECONDS_MIN:
        raise Failure(f"something moved {began - added:.0f} s after the brokers were added, which is too soon to know the p99 before")
    baseline, moving = p99(load.between(added + CHANGE_SECONDS, began)), load.between(began, ended)
    print(f"Moving took {ended - began:.0f} s. {explain(moving, changes, baseline)}", file=sys.stderr)
    brokers, placement = [broker.id for broker in cluster.brokers], watch.placement
    sizes = [sum(records for (_, replicas), records in zip(placement, load.records, strict=True) if id in replicas) for id in brokers]
    traffic = [sum(weight for (leader, _), weight in zip(placement, WEIGHTS, strict=True) if leader == id) for id in brokers]
    # The new brokers have to get half of all three replicas.
    necessary = 3 * sum(WEIGHTS) / 2
    return {
        "largest deviation of disks": (deviation(sizes), 0.1),
        "largest deviation of leaders' traffic": (deviation(traffic), 0.1),
        "bytes copied, to those necessary": (watch.copied / necessary, 1.2),
        "p99 while moving, to p99 before": (p99(moving) / baseline, 2),
        "changes after it was balanced": (len(watch.changes) - len(changes), 0),
    }
