"""Writes and reads records with librdkafka."""

import random
import statistics
import time
from collections.abc import Callable
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from .checks import Failure, wait_for
from .cluster import Settings

FLUSH_SECONDS = 120


class Writer:
    """An idempotent producer that waits for room in its queue, and fails if a record is refused."""

    def __init__(self, brokers: str, settings: dict[str, Any] | None = None) -> None:
        self.errors: list[object] = []
        common = {"enable.idempotence": True, "linger.ms": 10, "log_level": 0, "queue.buffering.max.kbytes": 16_384}
        reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: self.errors.append(error)}
        self.producer = Producer({"bootstrap.servers": brokers, **common, **reports, **(settings or {})})

    def write(self, topic: str, partition: int, value: bytes | None, key: bytes | None = None, **more: Any) -> None:
        while True:
            try:
                return self.producer.produce(topic, value, key, partition, **more)
            except BufferError:
                self.producer.poll(0.002)

    def flush(self) -> None:
        if (left := self.producer.flush(FLUSH_SECONDS)) or self.errors:
            raise Failure(f"{left} records were not written, and {len(self.errors)} were refused: {self.errors[:1]}")


def fill(brokers: str, topic: str, partitions: int, records: int, size: int) -> None:
    """Writes random records in batches of up to 100 kB."""
    writer, value = Writer(brokers, {"batch.size": 100_000}), random.randbytes(size)
    for number in range(records):
        writer.write(topic, number % partitions, value)
    writer.flush()


class Growth:
    """How many records a topic has. 0 while it is missing."""

    def __init__(self, brokers: str, topic: str, partitions: int) -> None:
        self.admin, self.topic, self.partitions = AdminClient({"bootstrap.servers": brokers, "log_level": 0}), topic, partitions

    def records(self) -> int:
        wanted = {TopicPartition(self.topic, number): OffsetSpec.latest() for number in range(self.partitions)}
        try:
            return sum(int(answer.result().offset) for answer in self.admin.list_offsets(wanted, request_timeout=5).values())
        except KafkaException:
            return 0

    def reach(self, records: int, seconds: float, pause: float = 0.1) -> None:
        wait_for(lambda: f"{self.topic} has {records} records, not {self.records()}", seconds, lambda: self.records() >= records, pause)

    def per_second(self, seconds: float) -> float:
        """The slope of many samples, because parallel ranges make a mirror grow in steps."""
        began, times, counts = time.monotonic(), [], []
        while time.monotonic() < began + seconds:
            counts.append(self.records())
            times.append(time.monotonic())
            time.sleep(0.05)
        return statistics.linear_regression(times, counts).slope


def read_committed(client: Settings, topics: list[str], seconds: float) -> list[Message]:
    """All committed records, those of a partition in order."""
    settings = {"group.id": "app-reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
    consumer = Consumer(settings | {"isolation.level": "read_committed"} | client)
    records: list[Message] = []

    def partitions() -> set[tuple[str, int]] | None:
        known = {topic: consumer.list_topics(topic, seconds).topics[topic] for topic in topics}
        are_open = all(it.partitions and not it.error for it in known.values())
        return {(topic, number) for topic, it in known.items() for number in it.partitions} if are_open else None

    def has_all() -> bool:
        for message in consumer.consume(100_000, 0.05):
            if not (error := message.error()):
                records.append(message)
            elif error.code() == KafkaError._PARTITION_EOF:
                left.discard((message.topic() or "", message.partition() or 0))
        return not left

    try:
        left = wait_for(f"{topics} are open", seconds, partitions)
        consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for topic, number in left])
        wait_for(lambda: f"the ends of {sorted(left)}", seconds, has_all, 0)
    finally:
        consumer.close()
    return records


def number_in(record: Message) -> int:
    return int(record.value() or b"")


def persistently[T](call: Callable[..., T], *arguments: object) -> T:
    """Calls again after temporary errors."""
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def watermarks(consumer: Consumer, partition: TopicPartition, seconds: float) -> tuple[int, int]:
    """The start and the end of a log. librdkafka does not ask again by itself if the leader has just moved."""

    def ask() -> tuple[int, int] | None:
        try:
            return consumer.get_watermark_offsets(partition, timeout=seconds)
        except KafkaException as error:
            if error.args[0].code() not in (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.OFFSET_NOT_AVAILABLE):
                raise
            return None

    return wait_for(f"the offsets of {partition.topic}/{partition.partition}", seconds, ask)


def committed_offsets(consumer: Consumer, seconds: float) -> list[TopicPartition]:
    """Those of the assigned partitions. librdkafka gives up early if a heartbeat on the same connection times out."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return persistently(consumer.committed, consumer.assignment(), seconds)
        except KafkaException as error:
            if error.args[0].code() != KafkaError._TIMED_OUT or time.monotonic() >= deadline:
                raise


def send_offsets(producer: Producer, consumer: Consumer, seconds: float) -> None:
    offsets = consumer.position(consumer.assignment())
    persistently(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata(), seconds)


def abort_and_rewind(producer: Producer, consumer: Consumer, seconds: float) -> None:
    """Ends a pipeline's transaction, and goes back to where the last one has ended."""
    persistently(producer.abort_transaction, seconds)
    for partition in committed_offsets(consumer, seconds):
        partition.offset = partition.offset if partition.offset >= 0 else OFFSET_BEGINNING
        consumer.seek(partition)
