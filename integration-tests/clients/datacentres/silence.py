"""Cuts a data centre off under librdkafka, Java and franz-go at once, each with its default settings and with the documented ones.

Each client is a probe: a program that prints the name of an application and a partition whenever it has made progress there."""

import argparse
import itertools
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from applications import CALL_TIMEOUT, PARTITIONS
from confluent_kafka import Consumer, Producer, TopicPartition
from events import UNCLEAN_SECONDS, cut_dc
from testkit.checks import wait_for
from testkit.cluster import coordinating_partition
from testkit.records import persistently
from testkit.sites import Node, Sites

APPLICATIONS = {"producer": PARTITIONS, "group": PARTITIONS, "transactions": 1}
# The longest pause that docs/operations/client-failover.md aims at. Without its settings, the goal is that no transaction times out.
GOAL_SECONDS = {"default": 60, "documented": 6}


class Probe:
    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.progress: dict[str, list[float]] = defaultdict(list)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout or []:
            self.progress[line.strip()].append(time.monotonic())

    def pause(self, application: str, since: float) -> float:
        """The longest time since then in which the application has made no progress on some partition."""
        partitions = (self.progress[f"{application} {partition}"] for partition in range(APPLICATIONS[application]))
        marks = ([since, *(at for at in times if at > since), time.monotonic()] for times in partitions)
        return max(b - a for times in marks for a, b in itertools.pairwise(times))

    def is_steady(self) -> bool:
        return all(self.pause(application, time.monotonic() - 3) < 1 for application in APPLICATIONS)


def create_internal_topics(brokers: str) -> None:
    consumer = Consumer({"bootstrap.servers": brokers, "log_level": 0, "group.id": "first"})
    consumer.committed([TopicPartition("orders", 0)], CALL_TIMEOUT)
    consumer.close()
    producer = Producer({"bootstrap.servers": brokers, "log_level": 0, "transactional.id": "first"})
    persistently(lambda: producer.init_transactions(CALL_TIMEOUT))


def coordinated_by(cluster: Sites, victim: Node, topic: str) -> Iterator[str]:
    partitions = cluster.partitions()[topic]
    names = (f"probe-{number}" for number in range(10_000))
    return (name for name in names if partitions[coordinating_partition(name, len(partitions))].leader == victim.id)


def silence(cluster: Sites, victim: Node, options: argparse.Namespace) -> dict[str, tuple[float, float]]:
    """Returns each pause with its goal. A pause that has not ended when the patience does is returned as it is then."""
    create_internal_topics(cluster.bootstrap)
    groups, ids = (coordinated_by(cluster, victim, topic) for topic in ("__consumer_offsets", "__transaction_state"))
    programs = {
        "librdkafka": [sys.executable, str(Path(__file__).with_name("probe.py"))],
        "Java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{options.probes}:{options.probes}/*", "Probe"],
        "franz-go": [f"{options.probes}/franz-go"],
    }
    probes = {
        (client, kind): Probe([*program, cluster.bootstrap, next(groups), next(ids), kind])
        for (client, program), kind in itertools.product(programs.items(), GOAL_SECONDS)
    }

    def all_work() -> bool:
        return all(probe.is_steady() for probe in probes.values())

    wait_for("all probes work", 60, all_work, pause=0.5)
    began = time.monotonic()
    with cut_dc(cluster, victim):
        time.sleep(UNCLEAN_SECONDS)
        while not all_work() and time.monotonic() < began + options.patience:
            time.sleep(0.5)
        return {
            f"{client}, {kind}: {application}": (probe.pause(application, began), GOAL_SECONDS[kind])
            for ((client, kind), probe), application in itertools.product(probes.items(), APPLICATIONS)
        }
