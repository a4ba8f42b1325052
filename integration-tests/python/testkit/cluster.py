"""A cluster as Kafka's clients see it, whoever starts it."""

import os
import random
import shutil
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from .checks import PATIENCE, Failure, wait_for

Settings = dict[str, Any]
PARTITIONS, REPLICAS = 6, 3


def free_ports(count: int) -> int:
    """The first of so many free ports in a row. Neither Rust's tests, dev clusters nor outgoing connections use 10,000 to 19,000.
    With SEAWALL_TEST_PORTS=BASE they are among the 1,000 from BASE on."""
    first = os.environ.get("SEAWALL_TEST_PORTS")
    bases = range(int(first), int(first) + 1_001 - count, count) if first else range(10_000, 19_001 - count, count)
    for base in random.sample(bases, len(bases)):
        with suppress(OSError):
            for port in range(base, base + count):
                socket.create_server(("127.0.0.1", port)).close()
            return base
    raise Failure(f"there are no {count} free ports in a row from {bases.start} on")


def keep_logs(folder: Path, to: str | Path | None) -> None:
    """Copies the logs of all processes below a folder, without the segments of partitions."""
    for log in folder.rglob("*.log") if to else []:
        if to and not log.stem.isdigit() and "data" not in (parts := log.relative_to(folder).parts):
            Path(to).mkdir(parents=True, exist_ok=True)
            shutil.copy(log, Path(to) / "-".join(parts))


def coordinating_partition(name: str, partitions: int) -> int:
    """The partition of an internal topic whose leader coordinates a group or a transactional id. It follows from Java's hash."""
    value = 0
    for character in name:
        value = (31 * value + ord(character)) % 2**32
    return abs(value - 2**32 if value >= 2**31 else value) % partitions


class Cluster:
    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.bootstrap, self.patience = folder, "", float(PATIENCE)
        # librdkafka's settings for TLS and logins.
        self.security: dict[str, str] = {}
        self.topic_config: dict[str, str] = {}

    @property
    def client(self) -> Settings:
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, **self.security}

    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient(self.client)

    def wait[T](self, what: str | Callable[[], str], probe: Callable[[], T | None], pause: float = 0.2) -> T:
        return wait_for(what, self.patience, probe, pause)

    def has_brokers(self, count: int) -> bool:
        try:
            return len(self.admin.list_topics(timeout=2).brokers) == count
        except KafkaException:
            return False  # None of them listens yet.

    def create_topic(self, name: str | None = None) -> str:
        name = name or f"topic-{random.randbytes(4).hex()}"
        self.admin.create_topics([NewTopic(name, PARTITIONS, REPLICAS, config=self.topic_config)])[name].result()
        self.wait(f"{name} has leaders", lambda: sum(leader >= 0 for leader in self.leaders(name)) == PARTITIONS)
        return name

    def delete_topic(self, name: str) -> None:
        self.admin.delete_topics([name])[name].result()

    def partitions(self) -> dict[str, dict[int, Any]]:
        """The partitions of each topic, as a new client sees them."""
        return {name: topic.partitions for name, topic in AdminClient(self.client).list_topics(timeout=30).topics.items()}

    def leaders(self, topic: str) -> list[int]:
        partitions = self.admin.list_topics(topic, timeout=self.patience).topics[topic].partitions
        return [partitions[number].leader for number in sorted(partitions)]

    def offsets(self, group: str, topic: str) -> dict[int, int]:
        """What the group has committed, by partition."""
        admin = AdminClient(self.client)
        answer = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result()
        return {each.partition: each.offset for each in answer.topic_partitions if each.topic == topic}
