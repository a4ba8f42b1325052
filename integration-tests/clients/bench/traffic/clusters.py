"""Starts the systems that are compared, and gives loads their topics and meters."""

import itertools
import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import OffsetSpec
from confluent_kafka.cimpl import NewTopic
from meter import Meter, Usage
from testkit.apache import Kafka
from testkit.checks import PATIENCE, Failure
from testkit.cluster import REPLICAS
from testkit.seawall import Dev
from testkit.stores import directory
from testkit.usage import cpu_seconds

CURRENT, BASELINE, KAFKA = "current", "baseline", "kafka"
# Neither setting matters while a load is measured. They save the wait for a new group, and free the disk when a topic is deleted.
KAFKA_PROPERTIES = "group.initial.rebalance.delay.ms=0\nlog.segment.delete.delay.ms=100\n"
# The balancer would move leaders in the middle of a turn, which Kafka does not. Older programs have only the second setting.
SEAWALL_CONFIGS = {"group.initial.rebalance.delay.ms": 0, "delete.grace.ms": 0, "balance.paused": "true"}
# A measurement waits this long for all clusters together to use less than this share of a core.
QUIET_SECONDS, QUIET_SHARE = 3, 0.2

topic_numbers = itertools.count(1)


def with_tls(ca: Path, certificate: Path, key: Path) -> dict[str, str]:
    files = {"ssl.ca.location": str(ca), "ssl.certificate.location": str(certificate), "ssl.key.location": str(key)}
    return {"security.protocol": "SSL", **files}


def new_kafka(folder: Path, jars: Path, tls: bool) -> Kafka:
    if not tls:
        return Kafka(folder, jars, KAFKA_PROPERTIES)
    key, certificate, both = (folder.with_suffix(suffix) for suffix in (".key", ".crt", ".pem"))
    request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj", "/CN=kafka"]
    names = ["-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(["openssl", *request, *names, "-keyout", key, "-out", certificate], capture_output=True, check=True)
    both.write_text(key.read_text() + certificate.read_text())
    properties = (
        # As in `seawall dev --tls`, replication is encrypted too, and clients show a certificate.
        f"{KAFKA_PROPERTIES}inter.broker.listener.name=SSL\nssl.client.auth=required\n"
        "listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT\n"
        f"ssl.keystore.type=PEM\nssl.keystore.location={both}\nssl.truststore.type=PEM\nssl.truststore.location={certificate}\n"
    )
    cluster = Kafka(folder, jars, properties, protocol="SSL")
    cluster.security = with_tls(certificate, certificate, key)
    return cluster


class Synced(Dev):
    """Any version of Seawall, whose topics sync every write."""

    def start(self, *arguments: str) -> None:
        super().start(*arguments)
        self.topic_config, known = {"flush.policy": "sync"}, self.command("config list --output json")
        if "--tls" in arguments:
            self.security = with_tls(*(self.data / "tls" / name for name in ("ca.pem", "client.pem", "client.key")))
        self.command("config set", *(f"{key}={value}" for key, value in SEAWALL_CONFIGS.items() if key in known))


class Linked(Dev):
    """The cluster `east`, with a link that mirrors all its topics to `west`, and with the store `near` for a backup."""

    def start(self, *arguments: str) -> None:
        super().start("--layout=2regions", f"-Xbroker:store.near.url={directory(self.folder / 'store').keys['url']}", *arguments)
        self.topic_config, self.mirror = {"flush.policy": "sync"}, self.in_region("west")
        self.mirror_pids = self.mirror.pids()


@dataclass(frozen=True)
class Topic:
    name: str
    partitions: int


@dataclass
class System:
    """A running cluster, which takes turns with others."""

    name: str
    cluster: Any
    pids: list[int]
    # The processes of all clusters that run.
    everybody: list[int]
    # What the meters have read since the list was last emptied.
    usages: list[Usage] = field(default_factory=list)

    @contextmanager
    def topics(self, count: int, partitions: int) -> Iterator[list[Topic]]:
        admin, names = self.cluster.admin, [f"traffic-{next(topic_numbers)}" for _ in range(count)]
        wanted = [NewTopic(name, partitions, REPLICAS, config=self.cluster.topic_config) for name in names]
        for created in admin.create_topics(wanted, request_timeout=PATIENCE).values():
            created.result()
        topics = [Topic(name, partitions) for name in names]

        def are_ready() -> bool:
            known = admin.list_topics(timeout=PATIENCE).topics
            found = [partition for name in names if name in known for partition in known[name].partitions.values()]
            if sum(partition.leader >= 0 and len(partition.isrs) == REPLICAS for partition in found) < count * partitions:
                return False
            try:
                return self.stored(topics) == 0
            except KafkaException:
                return False  # Kafka names leaders before they have opened their logs.

        self.cluster.wait("new topics have leaders and all replicas", are_ready)
        try:
            yield topics
        finally:
            for deleted in admin.delete_topics(names, request_timeout=PATIENCE).values():
                deleted.result()

    @contextmanager
    def topic(self, partitions: int) -> Iterator[Topic]:
        with self.topics(1, partitions) as [topic]:
            yield topic

    def stored(self, topics: Sequence[Topic]) -> int:
        """How many records consumers can read."""
        wanted = {TopicPartition(topic.name, number): OffsetSpec.latest() for topic in topics for number in range(topic.partitions)}
        return sum(end.result().offset for end in self.cluster.admin.list_offsets(wanted, request_timeout=PATIENCE).values())

    def expect_stored(self, topics: Sequence[Topic], records: float) -> None:
        if (stored := self.stored(topics)) != records:
            raise Failure(f"{records:.0f} records were acknowledged, but {stored} are stored")

    def settle(self) -> None:
        """Lets the disk and the clusters finish what earlier turns have left them. What remains shows in the meters."""
        os.sync()
        deadline, step = time.monotonic() + QUIET_SECONDS, 0.1
        while time.monotonic() < deadline:
            before = cpu_seconds(self.everybody)
            time.sleep(step)
            if cpu_seconds(self.everybody) - before < QUIET_SHARE * step:
                return

    def meter(self, *clients: int) -> Meter:
        waiting = [pid for pid in self.everybody if pid not in self.pids]
        return Meter(self.pids, list(clients), waiting, is_java=self.name == KAFKA)

    def read(self, meter: Meter) -> Usage:
        self.usages.append(meter.read())
        return self.usages[-1]
