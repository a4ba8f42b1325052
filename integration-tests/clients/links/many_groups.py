"""Switches over without `--redirect` under many groups of librdkafka. Each has to find its new coordinator.

The consumers commit nothing themselves, like those of a pipeline. Those with a client id of their own keep asking a broker of the former
owner that has not seen them write. The others soon ask the new owner, where some of their coordinators have the same broker id as before."""

import argparse
import itertools
import time

from confluent_kafka import Consumer
from regions import started
from testkit.checks import wait_for
from testkit.cluster import Settings
from testkit.report import Figure
from testkit.seawall import LINK

GROUPS_OF_A_KIND = 12
SHARED: Settings = {"client.id": "shared", "topic.metadata.refresh.interval.ms": 200, "metadata.max.age.ms": 900_000}


def subscribe(consumers: dict[str, Consumer], topic: str, seconds: float) -> None:
    def waiting() -> list[str]:
        for consumer in consumers.values():
            consumer.poll(0)
        return [group for group, consumer in consumers.items() if [it.topic for it in consumer.assignment()] != [topic]]

    for consumer in consumers.values():
        consumer.subscribe([topic])
    wait_for(lambda: f"{waiting()} get the topic {topic}", seconds, lambda: not waiting())


def run(options: argparse.Namespace) -> list[Figure]:
    consumers: dict[str, Consumer] = {}
    with started(options) as regions:
        east, west = regions["east"], regions["west"]
        for topic in ("before", "after"):
            east.command(f"topic create {topic} --partitions 1")
        for protocol, kind, number in itertools.product(("classic", "consumer"), ("own", "shared"), range(GROUPS_OF_A_KIND)):
            group = f"{protocol}-{kind}-{number}"
            settings: Settings = {"bootstrap.servers": east.bootstrap, "group.id": group, "group.protocol": protocol, "client.id": group}
            consumers[group] = Consumer(settings | {"enable.auto.commit": False, "log_level": 2} | (SHARED if kind == "shared" else {}))
        subscribe(consumers, "before", options.patience)
        west.await_mirror(2)
        west.wait("a switchover is possible", lambda: west.attempt(f"link switchover {LINK} --dry-run").returncode == 0)
        west.command(f"link switchover {LINK} --yes")
        switched = time.monotonic()
        subscribe(consumers, "after", options.patience)
        figure = Figure("time until every group has its new coordinator, s", time.monotonic() - switched)
        for consumer in consumers.values():
            consumer.close()
    return [figure]
