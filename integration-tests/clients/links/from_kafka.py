"""Moves 1,000,000 records and three groups off a running Apache Kafka, and compares every batch and every committed record."""

import argparse
import socket
import struct
import time
import zlib
from bisect import bisect_left
from collections.abc import Iterator

import apache
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType
from regions import Regions, started
from testkit.checks import Failure, wait_for
from testkit.records import Writer
from testkit.report import Figure
from testkit.seawall import LINK

PARTITIONS = 3
CONFIGS = {
    "plain": {},
    "compacted": {"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.01"},
    "transactional": {},
    "trimmed": {"message.timestamp.type": "LogAppendTime"},
}
RECORDS = {"plain": 600_000, "compacted": 200_000, "transactional": 100_000, "trimmed": 100_000}
KEYS = 5_000
TRANSACTION_RECORDS = 500
LOG_START = 12_345
# Each group reads this share of a topic's committed records.
GROUPS = {"done": ("plain", 1.0), "half": ("compacted", 0.5), "third": ("transactional", 0.3)}
PATTERNS = "--peer kafka --topics * --groups * --transactional-ids *"
PEER = {"bootstrap": apache.WITH_LOGIN, "user": apache.USER, "password": apache.PASSWORD, "tls.enable": "false"}
READING = {"log_level": 0, "enable.auto.commit": False, "isolation.level": "read_committed", "auto.offset.reset": "error"}
PATIENCE = 60

# For each partition, the offset and the checksum of each committed record.
Contents = list[list[tuple[int, int]]]


def write(topic: str, numbers: range, writer: Writer) -> None:
    for number in numbers:
        key = number % KEYS if topic == "compacted" else number
        is_tombstone = topic == "compacted" and number % 50 == 0
        writer.write(topic, key % PARTITIONS, None if is_tombstone else b"%d" % number * 12, b"%d" % key)
    writer.flush()


def fill(admin: AdminClient) -> None:
    for created in admin.create_topics([NewTopic(name, PARTITIONS, config=config) for name, config in CONFIGS.items()]).values():
        created.result()
    for topic, codec in (("compacted", "none"), ("plain", "lz4"), ("trimmed", "zstd")):
        write(topic, range(RECORDS[topic] * 9 // 10), Writer(apache.OPEN, {"compression.type": codec, "batch.size": 50_000}))
    writer = Writer(apache.OPEN, {"transactional.id": "writer", "linger.ms": 1})
    writer.producer.init_transactions(PATIENCE)
    for index, first in enumerate(range(0, RECORDS["transactional"], TRANSACTION_RECORDS)):
        writer.producer.begin_transaction()
        write("transactional", range(first, first + TRANSACTION_RECORDS), writer)
        (writer.producer.abort_transaction if index % 4 == 1 else writer.producer.commit_transaction)(PATIENCE)
    for deleted in admin.delete_records([TopicPartition("trimmed", number, LOG_START) for number in range(PARTITIONS)]).values():
        deleted.result()
    limit = RECORDS["compacted"] // 2
    wait_for("Kafka has compacted", PATIENCE, lambda: sum(map(len, committed(apache.OPEN, "compacted"))) < limit, 1)
    # From here on neither cluster compacts, so their batches can be compared.
    lag = ConfigEntry("min.compaction.lag.ms", "86400000", incremental_operation=AlterConfigOpType.SET)
    for altered in admin.incremental_alter_configs([ConfigResource(ResourceType.TOPIC, "compacted", incremental_configs=[lag])]).values():
        altered.result()


def checksum(record: Message) -> tuple[int, int]:
    return record.offset() or 0, zlib.crc32(repr((record.key(), record.value(), record.timestamp())).encode())


def log_start(topic: str) -> int:
    return LOG_START if topic == "trimmed" else 0


def poll(consumer: Consumer) -> Iterator[Message]:
    """Records and the ends of partitions."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        for message in consumer.consume(10_000, 0.05):
            if (error := message.error()) and error.code() != KafkaError._PARTITION_EOF:
                raise Failure(f"a consumer has the error {error}")
            yield message
    raise Failure(f"a consumer has not finished within {PATIENCE} s")


def committed(brokers: str, topic: str) -> Contents:
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "unused", "enable.partition.eof": True, **READING})
    consumer.assign([TopicPartition(topic, number, log_start(topic)) for number in range(PARTITIONS)])
    contents: Contents = [[] for _ in range(PARTITIONS)]
    left = set(range(PARTITIONS))
    for message in poll(consumer):
        if not message.error():
            contents[message.partition() or 0].append(checksum(message))
        elif not (left := left - {message.partition()}):
            break
    consumer.close()
    return contents


def batches(brokers: str, topic: str, partition: int) -> list[bytes]:
    """A partition's batches as its leader sends them, by version 4 of Fetch."""
    metadata = AdminClient({"bootstrap.servers": brokers, "log_level": 0}).list_topics(topic, timeout=PATIENCE)
    leader = metadata.brokers[metadata.topics[topic].partitions[partition].leader]
    found, offset, end, name = [], log_start(topic), None, struct.pack(">h", len(topic)) + topic.encode()
    with socket.create_connection((leader.host, leader.port), PATIENCE) as connection, connection.makefile("rb") as responses:
        while end is None or offset < end:
            request = struct.pack(">hhihiiiibi", 1, 4, 0, -1, -1, 0, 1, 8 << 20, 0, 1) + name
            request += struct.pack(">iiqi", 1, partition, offset, 8 << 20)
            connection.sendall(struct.pack(">i", len(request)) + request)
            response, at = responses.read(int.from_bytes(responses.read(4), "big")), 16 + len(name)
            _, error, end, _, aborted = struct.unpack_from(">ihqqi", response, at)
            at, before = at + 30 + 16 * max(aborted, 0), offset
            while at + 12 <= len(response) and (after := at + 12 + struct.unpack_from(">i", response, at + 8)[0]) <= len(response):
                found.append(response[at:after])
                offset, at = struct.unpack_from(">q", response, at)[0] + struct.unpack_from(">i", response, at + 23)[0] + 1, after
            if error or offset == before:
                raise Failure(f"{topic}/{partition} at {brokers} has no batch at offset {offset}, error {error}")
    return found


def is_filler(batch: bytes) -> bool:
    """Whether it has neither records nor a producer. A mirror fills the gaps of compaction with these."""
    return batch[43:51] == b"\xff" * 8 and batch[57:61] == bytes(4)


def commit_groups(contents: dict[str, Contents]) -> dict[str, list[int]]:
    """Returns each group's offsets."""
    offsets = {}
    for group, (topic, share) in GROUPS.items():
        offsets[group] = [records[int(len(records) * share) - 1][0] + 1 for records in contents[topic]]
        consumer = Consumer({"bootstrap.servers": apache.OPEN, "group.id": group, **READING})
        consumer.commit(offsets=[TopicPartition(topic, *place) for place in enumerate(offsets[group])], asynchronous=False)
        consumer.close()
    return offsets


def compare(seawall: str, contents: dict[str, Contents]) -> int:
    """Returns the number of batches."""
    count = 0
    for topic in CONFIGS:
        for number in range(PARTITIONS):
            theirs, ours = ([each for each in batches(side, topic, number) if not is_filler(each)] for side in (apache.OPEN, seawall))
            if theirs != ours:
                raise Failure(f"{topic}/{number} has {len(ours)} batches, which differ from Kafka's {len(theirs)}")
            count += len(ours)
        if committed(seawall, topic) != contents[topic]:
            raise Failure(f"the committed records of {topic} differ")
    return count


def go_on(seawall: str, contents: dict[str, Contents], offsets: dict[str, list[int]]) -> None:
    """Producers write behind the copied records, and each group reads exactly what it had not read."""
    writer = Writer(seawall, {"transactional.id": "writer"})
    writer.producer.init_transactions(PATIENCE)
    writer.producer.begin_transaction()
    for topic in CONFIGS:
        write(topic, range(1, 1 + PARTITIONS), writer)
    writer.producer.commit_transaction(PATIENCE)
    for group, (topic, _) in GROUPS.items():
        consumer = Consumer({"bootstrap.servers": seawall, "group.id": group, **READING})
        consumer.subscribe([topic])
        expected = [records[bisect_left(records, (offset, 0)) :] for records, offset in zip(contents[topic], offsets[group])]
        read: Contents = [[] for _ in range(PARTITIONS)]
        for message in poll(consumer):
            read[message.partition() or 0].append(checksum(message))
            if all(len(ours) > len(theirs) for ours, theirs in zip(read, expected)):
                break
        consumer.close()
        if [records[:-1] for records in read] != expected:
            raise Failure(f"the group {group} has continued at {[records[0][0] for records in read]} instead of {offsets[group]}")


def move(options: argparse.Namespace, regions: Regions) -> list[Figure]:
    regions["west"].command(f"link check {PATTERNS}")
    began = time.monotonic()
    regions["west"].command(f"link create {LINK} {PATTERNS}")
    regions["west"].await_mirror(len(CONFIGS), options.patience)
    copied = time.monotonic() - began
    for topic in ("compacted", "plain", "trimmed"):
        write(topic, range(RECORDS[topic] * 9 // 10, RECORDS[topic]), Writer(apache.OPEN))
    contents = {topic: committed(apache.OPEN, topic) for topic in CONFIGS}
    offsets = commit_groups(contents)
    began = time.monotonic()
    regions["west"].command(f"link switchover {LINK} --yes")
    switched = time.monotonic() - began
    count = compare(regions["west"].bootstrap, contents)
    go_on(regions["west"].bootstrap, contents, offsets)
    return [
        Figure("identical batches", count),
        Figure("identical committed records", sum(len(records) for topic in contents.values() for records in topic)),
        Figure("from `link create` to the first complete cut, s", copied),
        Figure("`link switchover`, s", switched),
    ]


def run(options: argparse.Namespace) -> list[Figure]:
    peer = " ".join(f"-X broker:peer.kafka.{key}={value}" for key, value in PEER.items())
    try:
        with apache.kafka(options) as admin:
            fill(admin)
            with started(options, f"--no-link {peer}") as regions:
                return move(options, regions)
    except KafkaException as error:
        raise Failure(f"a client has failed: {error}") from error
