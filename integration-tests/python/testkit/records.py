"""What the measuring events share: filling a topic, watching it grow, and what processes use."""

import os
import random
import statistics
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec
from regions import Failure, Regions, wait_for

FLUSH_SECONDS = 120


class Writer:
    """An idempotent producer that waits for room in its queue, and fails if a record is refused."""

    def __init__(self, brokers: str, settings: dict[str, Any] | None = None) -> None:
        self.errors: list[object] = []
        common = {"enable.idempotence": True, "linger.ms": 10, "log_level": 0, "queue.buffering.max.kbytes": 16_384}
        reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: self.errors.append(error)}
        self.producer = Producer({"bootstrap.servers": brokers, **common, **reports, **(settings or {})})

    def write(self, topic: str, partition: int, value: bytes | None, key: bytes | None = None) -> None:
        while True:
            try:
                return self.producer.produce(topic, value, key, partition)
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


def without_syncs(regions: Regions) -> None:
    """All nodes share one disk, whose syncs are not what is measured here."""
    for region in ("east", "west"):
        regions.command(region, "config set flush.policy=os")


def pids(regions: Regions, region: str, role: str | None = None) -> list[int]:
    return [node["pid"] for node in regions.nodes(region, role)]


def threads(processes: Iterable[int], name: str | None = None) -> list[Path]:
    """Their folders in /proc."""
    every = [thread for pid in processes for thread in Path(f"/proc/{pid}/task").iterdir()]
    return [thread for thread in every if name is None or (thread / "comm").read_text().strip() == name]


def cpu_meter(folders: Iterable[Path]) -> Callable[[], float]:
    """Tells the CPU time, in seconds, that these processes or threads in /proc have used since this call."""
    files = [folder / "stat" for folder in folders]

    def used() -> float:
        # The name before the fields may contain spaces.
        return sum(int(ticks) for file in files for ticks in file.read_text().rpartition(")")[2].split()[11:13]) / os.sysconf("SC_CLK_TCK")

    before = used()
    return lambda: used() - before


def process_meter(processes: Iterable[int]) -> Callable[[], float]:
    return cpu_meter(Path(f"/proc/{pid}") for pid in processes)


def peak_mib(processes: Iterable[int]) -> float:
    """The most memory that one of them has ever had."""
    lines = (line for pid in processes for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return max(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) / 1024
