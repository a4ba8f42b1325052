"""Writes and reads records with librdkafka, and compares them by offset and content."""

import itertools
import random
import threading
import time
from collections.abc import Iterable
from typing import Any, NamedTuple

from clusters import Cluster
from confluent_kafka import KafkaError, KafkaException, Message, Producer
from testkit.checks import Failure, expect
from testkit.records import read_committed

PARTITIONS = 4
ABORTS_ONE_IN = 5


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    timestamp: int
    headers: Any = None


# By partition and offset.
Records = dict[tuple[int, int], Record]


def place(message: Message) -> tuple[int, int]:
    return message.partition() or 0, message.offset() or 0


def record_of(message: Message) -> Record:
    return Record(message.key(), message.value(), message.timestamp()[1], message.headers())


def create(cluster: Cluster, topic: str, *configs: str, partitions: int = PARTITIONS) -> None:
    cluster.command(f"topic create {topic} --partitions {partitions} {' '.join(f'--config {config}' for config in configs)}")


def same(what: str, found: Records, expected: Records) -> None:
    if found != expected:
        missing, surplus = sorted(expected.keys() - found.keys()), sorted(found.keys() - expected.keys())
        changed = sorted(at for at in found.keys() & expected.keys() if found[at] != expected[at])
        counts = (f"{len(places)} {how} {places[:3]}" for how, places in [("missing", missing), ("surplus", surplus), ("changed", changed)])
        raise Failure(f"{what}: of {len(expected)} records, {', '.join(counts)}")


def read(cluster: Cluster, topic: str) -> Records:
    records = read_committed(cluster.client, [topic], cluster.patience)
    return {place(it): record_of(it) for it in records}


class Ledger:
    """An idempotent producer that notes where each of its records was stored."""

    def __init__(self, cluster: Cluster, settings: dict[str, Any] | None = None) -> None:
        self.producer = Producer(cluster.client | {"enable.idempotence": True} | (settings or {}))
        self.patience = cluster.patience
        self.stored: dict[str, Records] = {}
        self.errors: list[KafkaError] = []

    def send(self, topic: str, partition: int, value: bytes | None, key: bytes | None = None, headers: Any = None) -> None:
        record = Record(key, value, int(time.time() * 1_000), headers)

        def delivered(error: KafkaError | None, message: Message) -> None:
            if error:
                self.errors.append(error)
            else:
                self.stored.setdefault(topic, {})[place(message)] = record

        self.producer.produce(topic, value, key, partition, on_delivery=delivered, timestamp=record.timestamp, headers=headers or [])

    def flush(self) -> None:
        if (left := self.producer.flush(self.patience)) or self.errors:
            raise Failure(f"{left} records were not written, and {len(self.errors)} were refused: {self.errors[:1]}")

    def write(self, topic: str, count: int, size: int = 20) -> Records:
        """Returns all that it has ever written to the topic."""
        for number in range(count):
            self.send(topic, number % PARTITIONS, random.randbytes(size), b"%d" % number)
        self.flush()
        return dict(self.stored[topic])


class Transfers(threading.Thread):
    """Moves money between accounts in different partitions. A record's key is the number of its transfer, and its value the amount."""

    def __init__(self, cluster: Cluster, topic: str, value_bytes: int = 0) -> None:
        super().__init__(daemon=True)
        # Amounts are padded with spaces to this size.
        self.value_bytes = value_bytes
        self.topic, self.ledger = topic, Ledger(cluster, {"transactional.id": f"{topic}-teller"})
        self.ledger.producer.init_transactions(self.ledger.patience)
        # When each transfer's commit was acknowledged.
        self.committed: dict[int, float] = {}
        self.failure: KafkaException | None = None
        self.is_over = False
        self.start()

    def run(self) -> None:
        try:
            for number in itertools.takewhile(lambda _: not self.is_over, itertools.count()):
                self.transfer(number)
        except KafkaException as failure:
            self.failure = failure

    def transfer(self, number: int) -> None:
        producer, amount = self.ledger.producer, random.randint(1, 1_000)
        producer.begin_transaction()
        # One after the other, so that most cuts meet a transfer of which only half is written.
        for partition, change in zip(random.sample(range(PARTITIONS), 2), (-amount, amount)):
            value = (b"%d" % change).ljust(self.value_bytes)
            self.ledger.send(self.topic, partition, value, b"%d" % number, [("transfer", b"%d" % number)])
            producer.flush(self.ledger.patience)
        if number % ABORTS_ONE_IN == 0:
            producer.abort_transaction(self.ledger.patience)
        else:
            producer.commit_transaction(self.ledger.patience)
            self.committed[number] = time.monotonic()

    def finish(self) -> None:
        self.is_over = True
        self.join()
        expect("the failure of the transfers", self.failure, None)

    def check(self, found: Records) -> int:
        """Checks that these are the committed transfers up to one, as they were stored. Returns the number of that one."""
        last = whole_transfers((int(record.key or b""), int(record.value or b"")) for record in found.values())
        written = dict(self.ledger.stored[self.topic]).items()
        same("the transfers", found, {at: it for at, it in written if (n := int(it.key or b"")) <= last and n % ABORTS_ONE_IN})
        return last


def whole_transfers(entries: Iterable[tuple[int, int]]) -> int:
    """Checks that each transfer up to the last has both halves, unless it was aborted. Returns the number of the last."""
    halves: dict[int, list[int]] = {}
    for number, change in entries:
        halves.setdefault(number, []).append(change)
    expect("the sum of all accounts", sum(map(sum, halves.values())), 0)
    expect("torn transfers", [number for number, both in halves.items() if len(both) != 2 or both[0] != -both[1]], [])
    last = max(halves, default=0)
    expect("missing or aborted transfers", halves.keys() ^ {number for number in range(last + 1) if number % ABORTS_ONE_IN}, set())
    return last
