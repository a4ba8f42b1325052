"""Grows a cluster from three brokers to six under load, and measures what the balancer does. Sizes and traffic are computed from what the
producer has sent and from Kafka's metadata, and not from the balancer's own reports."""

import statistics
import sys
import threading
import time

from cluster import Cluster
from confluent_kafka import KafkaError, Message, Producer
from network import Failure, wait_for

PARTITIONS = 36
RECORD = b"x" * 10_000
# The share of each partition in size and traffic. The largest is 36 times the smallest.
WEIGHTS = [number + 1 for number in range(PARTITIONS)]
INITIAL_RECORDS_PER_WEIGHT = 40
RECORDS_PER_SECOND = 150
BASELINE_SECONDS = 20

Placement = list[tuple[int, frozenset[int]]]  # leader and replicas of each partition


class Load:
    def __init__(self, brokers: str) -> None:
        self.producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True, "log_level": 0})
        self.records = [0] * PARTITIONS
        self.latencies: list[tuple[float, float]] = []
        self.errors: list[KafkaError] = []
        self.stop = threading.Event()
        for partition, weight in enumerate(WEIGHTS):
            for _ in range(weight * INITIAL_RECORDS_PER_WEIGHT):
                self.send(partition)
            self.producer.flush()
        threading.Thread(target=self.run, daemon=True).start()

    def send(self, partition: int) -> None:
        self.records[partition] += 1
        self.producer.produce("orders", RECORD, partition=partition, on_delivery=self.delivered)

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        self.latencies.append((time.monotonic(), message.latency() or 0))

    def run(self) -> None:
        while not self.stop.wait(1 / RECORDS_PER_SECOND):
            self.send(min(range(PARTITIONS), key=lambda partition: self.records[partition] / WEIGHTS[partition]))
            self.producer.poll(0)

    def p99(self, begin: float, end: float) -> float:
        return statistics.quantiles([latency for at, latency in self.latencies if begin <= at <= end], n=100)[98]

    def placement(self) -> Placement:
        partitions = self.producer.list_topics("orders", 30).topics["orders"].partitions
        return [(partitions[number].leader, frozenset(partitions[number].replicas)) for number in range(PARTITIONS)]


def deviation(shares: list[int]) -> float:
    mean = statistics.mean(shares)
    return max(abs(share - mean) for share in shares) / mean


def grow(cluster: Cluster, quiet_seconds: float) -> dict[str, tuple[float, float]]:
    """Returns each figure with its goal. The balancer counts as finished once nothing has moved for `quiet_seconds`."""
    cluster.command(f"topic create orders --partitions {PARTITIONS}")
    load = Load(cluster.bootstrap())
    began = time.monotonic()
    time.sleep(BASELINE_SECONDS)
    baseline = load.p99(began, time.monotonic())
    placement, copied = load.placement(), 0
    changes: list[float] = []
    # Partitions grow meanwhile, each by its weight. So what is copied is counted in weights, too: half of all three replicas is necessary.
    necessary = 3 * sum(WEIGHTS) / 2

    def is_finished() -> bool:
        nonlocal placement, copied
        now = load.placement()
        copied += sum(len(new - old) * weight for (_, old), (_, new), weight in zip(placement, now, WEIGHTS, strict=True))
        if now != placement:
            changes.append(time.monotonic())
        placement = now
        return bool(changes) and time.monotonic() - changes[-1] > quiet_seconds

    cluster.add_brokers([(1, 2), (2, 2), (3, 2)])
    wait_for("the balancer moves replicas and comes to rest", 600 + quiet_seconds, is_finished)
    load.stop.set()
    if load.errors:
        raise Failure(f"{len(load.errors)} records were not delivered: {load.errors[0]}")
    brokers = [broker.id for broker in cluster.brokers]
    sizes = [sum(records for (_, replicas), records in zip(placement, load.records, strict=True) if id in replicas) for id in brokers]
    traffic = [sum(weight for (leader, _), weight in zip(placement, WEIGHTS, strict=True) if leader == id) for id in brokers]
    megabytes, seconds = copied / sum(WEIGHTS) * sum(load.records) * len(RECORD) / 1e6, changes[-1] - changes[0]
    print(f"Up to {megabytes:.0f} MB were copied in {seconds:.0f} s. Before, p99 was {baseline * 1000:.0f} ms.", file=sys.stderr)
    return {
        "largest deviation of disks": (deviation(sizes), 0.1),
        "largest deviation of leaders' traffic": (deviation(traffic), 0.1),
        "bytes copied, to those necessary": (copied / necessary, 1.2),
        "p99 while moving, to p99 before": (load.p99(changes[0], changes[-1]) / baseline, 2),
    }
