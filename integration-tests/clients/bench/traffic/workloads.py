"""What is measured, and the goals. A load prepares a system, and yields a function that measures it for about so many seconds."""

import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import librdkafka
from clusters import BASELINE, KAFKA, System, Topic
from generators import Figures, Generators
from meter import Usage, disk_bytes_read
from testkit.checks import Failure
from testkit.cluster import PARTITIONS
from testkit.usage import cpu_seconds

LARGE, SMALL = 1024, 100
RATE = 1_000
MANY_PARTITIONS, IDLE_PARTITIONS = 600, 10_000
P99_LIMIT_MS = 100
# The search for the highest rate begins here, gives up below there, and ends when a rate that fails is this close to one that holds.
FIRST_RATE, LOWEST_RATE, PRECISION = 4_000, 250, 1.12
# Each rate is tried for this many times a turn's seconds, so that the time includes writing a full journal back to all partitions.
PROBE_FACTOR = 2.5
# For each second of a load. A fixed amount lets all systems write the same, and keeps fast ones from filling the disk.
BULK_BYTES, OLD_BYTES = 50_000_000, 100_000_000
# Groups that commit, or producers of transactions, at the same time.
CONCURRENT = 16
# A backup makes a round every 5 s, so an idle cluster is watched for a multiple of that.
BACKUP_ROUND_SECONDS = 5

Measure = Callable[[float], Figures]


@dataclass(frozen=True)
class Setting:
    """What all loads get."""

    generators: Generators
    seconds: float


def micros(usage: Usage, count: float) -> float:
    return 1e6 * usage.servers / count


def cores(usage: Usage) -> Figures:
    """If these add up to the whole machine, the clients and the servers have slowed each other."""
    return {"servers, cores": usage.servers / usage.elapsed, "clients, cores": usage.clients / usage.elapsed}


@contextmanager
def single(setting: Setting, system: System) -> Iterator[Measure]:
    def measure(seconds: float) -> Figures:
        sent, usage = setting.generators.paced(system, topic, RATE, seconds)
        return {"CPU per request, µs": micros(usage, sent["requests"]), "p50, ms": sent["p50_ms"], "p99, ms": sent["p99_ms"]}

    with system.topic(PARTITIONS) as topic:
        yield measure


def highest(holds: Callable[[float], bool], rate: float, step: float) -> float:
    """The highest rate that holds, or 0. Steps away from `rate` grow until the answer changes, and then the gap is halved."""
    good, bad = 0.0, math.inf
    while bad > good * PRECISION and bad > LOWEST_RATE:
        good, bad = (rate, bad) if holds(rate) else (good, rate)
        rate = good * step if bad == math.inf else max(LOWEST_RATE, bad / step) if good == 0 else math.sqrt(good * bad)
        step = min(2, step * step)
    return good


@contextmanager
def wide(setting: Setting, system: System) -> Iterator[Measure]:
    found = 0.0

    def measure(seconds: float) -> Figures:
        nonlocal found
        usages: dict[float, Usage] = {}

        def holds(rate: float) -> bool:
            sent, usages[rate] = setting.generators.paced(system, topic, rate, seconds * PROBE_FACTOR, backlog=5 * P99_LIMIT_MS / 1000)
            return sent["records"] == sent["planned"] and sent["p99_ms"] < P99_LIMIT_MS

        # Later searches begin at the last result, which saves half of their steps.
        found = highest(holds, found, 1.25) if found else highest(holds, FIRST_RATE, 2)
        return {"highest rate, 1/s": found, **(cores(usages[found]) if found else {})}

    with system.topic(MANY_PARTITIONS) as topic:
        setting.generators.paced(system, topic, RATE, 1)  # The first writes to new partitions cost more.
        yield measure


@contextmanager
def crowd(setting: Setting, system: System) -> Iterator[Measure]:
    def measure(seconds: float) -> Figures:
        sent, usage = setting.generators.crowd(system, "tail", [topic], producers=1_000, rate=10, groups=10, bytes=SMALL, seconds=seconds)
        delays = {"to the consumer p50, ms": sent["read_p50_ms"], "to the consumer p99, ms": sent["read_p99_ms"]}
        return {"CPU per record, µs": micros(usage, sent["records"]), **delays, **cores(usage)}

    with system.topic(PARTITIONS) as topic:
        yield measure


def bulk(write: Callable[[System, Topic, int, int, str], Usage], compression: str, system: System, seconds: float) -> Figures:
    """Bytes are those of the records, before compression."""
    figures: Figures = {}
    for name, size in (("1 KiB", LARGE), ("100 B", SMALL)):
        records = int(BULK_BYTES * seconds / size)
        with system.topic(PARTITIONS) as topic:
            usage = write(system, topic, size, records, compression)
        figures |= {f"{name}, CPU-s/GB": usage.servers / (records * size / 1e9), f"{name}, MB/s": records * size / 1e6 / usage.elapsed}
    return figures


@contextmanager
def librdkafka_batches(compression: str, setting: Setting, system: System) -> Iterator[Measure]:
    yield partial(bulk, setting.generators.bulk, compression, system)


@contextmanager
def java_batches(compression: str, setting: Setting, system: System) -> Iterator[Measure]:
    with setting.generators.java_bulk() as write:
        yield partial(bulk, write, compression, system)


def large_files(folder: Path) -> set[Path]:
    found = set()
    for path in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with suppress(FileNotFoundError):  # The cluster runs, and replaces files.
            if path.stat().st_size > 100_000:
                found.add(path)
    return found


def evict(files: set[Path]) -> None:
    for path in files:
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextmanager
def cold(setting: Setting, system: System) -> Iterator[Measure]:
    records = int(OLD_BYTES * setting.seconds / LARGE)

    def read_until(begun: threading.Event, ended: threading.Event) -> tuple[int, float]:
        """Reads all old records, again and again. Returns their bytes, and the seconds that it took."""
        begun.wait()
        size, begin = 0, time.monotonic()
        while not ended.is_set():
            # Without an offset, librdkafka would pause for half a second before it asks for the first one.
            librdkafka.read(system.cluster.bootstrap, old.name, PARTITIONS, records + PARTITIONS, start=0)
            size += records * LARGE
            evict(files)
        return size, time.monotonic() - begin

    def measure(seconds: float) -> Figures:
        os.sync()  # Only clean pages can be evicted.
        evict(files)
        alone, _ = setting.generators.paced(system, recent, RATE, seconds)
        begun, ended, before = threading.Event(), threading.Event(), disk_bytes_read(system.pids)
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(read_until, begun, ended)
            try:
                beside, _ = setting.generators.paced(system, recent, RATE, seconds, on_begin=begun.set)
            finally:
                ended.set()
                begun.set()
            size, elapsed = reading.result()
        if (from_disk := disk_bytes_read(system.pids) - before) < size / 2:
            raise Failure(f"only {from_disk} of {size} bytes came from the disk; the data must be on a real one")
        return {
            "p99 alone, ms": alone["p99_ms"],
            "p99 beside the reader, ms": beside["p99_ms"],
            "p99, beside to alone": beside["p99_ms"] / alone["p99_ms"],
            "reader, MB/s": size / 1e6 / elapsed,
        }

    earlier = large_files(system.cluster.folder)
    with system.topic(PARTITIONS) as old, system.topic(PARTITIONS) as recent:
        setting.generators.bulk(system, old, LARGE, records, "none")
        files = large_files(system.cluster.folder) - earlier
        yield measure


@contextmanager
def coordinated(load: str, setting: Setting, system: System) -> Iterator[Measure]:
    def measure(seconds: float) -> Figures:
        done, usage = setting.generators.crowd(system, load, [topic], groups=CONCURRENT, producers=CONCURRENT, bytes=SMALL, seconds=seconds)
        count = done["operations"]
        return {"rate, 1/s": count / done["seconds"], "p99, ms": done["p99_ms"], "CPU for each, µs": micros(usage, count), **cores(usage)}

    with system.topic(PARTITIONS) as topic:
        yield measure


def tenfold(what: str, few: int, run: Callable[[int], tuple[Figures, Usage]]) -> Figures:
    """`run` sends the same records with any number of `what`, each in a request of its own. Counting fetches and heartbeats too would
    let many cheap requests hide a higher cost."""
    small, large = (micros(usage, sent["records"]) for sent, usage in map(run, (few, 10 * few)))
    return {f"CPU per record, {few} {what}, µs": small, f"CPU per record, {10 * few} {what}, µs": large, "ratio": large / small}


@contextmanager
def more_partitions(setting: Setting, system: System) -> Iterator[Measure]:
    few = MANY_PARTITIONS // 10
    with ExitStack() as stack:
        topics = {count: stack.enter_context(system.topic(count)) for count in (few, MANY_PARTITIONS)}
        yield lambda seconds: tenfold("partitions", few, lambda count: setting.generators.paced(system, topics[count], RATE, seconds))


@contextmanager
def more_connections(setting: Setting, system: System) -> Iterator[Measure]:
    with system.topic(PARTITIONS) as topic:
        tail = partial(setting.generators.crowd, system, "tail", [topic], groups=0)
        yield lambda seconds: tenfold("producers", 100, lambda count: tail(producers=count, rate=RATE / count, seconds=seconds))


@contextmanager
def more_groups(setting: Setting, system: System) -> Iterator[Measure]:
    """The groups divide 100 topics among them, so each record is read once however many they are."""
    with system.topics(100, 1) as topics:
        tail = partial(setting.generators.crowd, system, "tail", topics, producers=len(topics), rate=RATE / len(topics), split=True)
        yield lambda seconds: tenfold("groups", 10, lambda count: tail(groups=count, seconds=seconds))


@contextmanager
def idle(setting: Setting, system: System) -> Iterator[Measure]:
    """Every partition has a record, which the mirror and the backup have too."""
    linked = system.cluster

    def is_mirrored() -> bool:
        time.sleep(0.5)  # Each question starts a process.
        link = linked.mirror.view("link describe dr --timeout 100s")
        is_recent = link["rpo_seconds"] is not None and link["rpo_seconds"] < min(3, time.monotonic() - written)
        return is_recent and link["state"] == "mirroring" and any(mirror["complete"] for mirror in link["topics"])

    def measure(seconds: float) -> Figures:
        meter, mirror = system.meter(), cpu_seconds(linked.mirror_pids)
        time.sleep(math.ceil(seconds / BACKUP_ROUND_SECONDS) * BACKUP_ROUND_SECONDS)
        usage, mirror = system.read(meter), cpu_seconds(linked.mirror_pids) - mirror
        backup = linked.view("backup status --timeout 100s")
        if not is_mirrored() or backup["rpo_seconds"] > 3 * BACKUP_ROUND_SECONDS:
            raise Failure("the link or the backup has fallen behind")
        return {"the cluster, % of a core": 100 * usage.servers / usage.elapsed, "its mirror, % of a core": 100 * mirror / usage.elapsed}

    with system.topic(IDLE_PARTITIONS) as topic:
        setting.generators.paced(system, topic, rate=10, seconds=1)  # It begins with a record for each partition.
        written = time.monotonic()
        linked.command("backup", "start", "--store", "near", "--plaintext")
        linked.command("backup", "pin", "written")
        linked.wait("the mirror has caught up", is_mirrored)
        system.settle()
        yield measure


def warm_up(setting: Setting, system: System, seconds: float) -> None:
    """Lets Java compile Kafka's code, with more requests than the loads send."""
    generators, end = setting.generators, time.monotonic() + seconds
    with system.topic(PARTITIONS) as topic:
        steps: list[Callable[[], object]] = [partial(bulk, generators.bulk, "zstd" if system.cluster.security else "none", system, 2)]
        if not system.cluster.security:
            steps += [
                partial(generators.paced, system, topic, 5 * RATE, 5, backlog=0.5),
                partial(generators.crowd, system, "tail", [topic], producers=100, rate=20, groups=10, seconds=3),
                partial(generators.crowd, system, "commits", [topic], groups=CONCURRENT, seconds=2),
                partial(generators.crowd, system, "transactions", [topic], producers=CONCURRENT, seconds=2),
            ]
        while time.monotonic() < end:
            steps.append(steps.pop(0))
            steps[-1]()


@dataclass(frozen=True)
class Goal:
    """A bound for the current program's figure, or for its ratio to that of another system."""

    bound: float
    against: str | None = None
    at_least: bool = False


PLAIN, TLS, LINKED = "plain", "tls", "linked"


@dataclass(frozen=True)
class Load:
    title: str
    prepare: Callable[[Setting, System], AbstractContextManager[Measure]]
    goals: dict[str, Goal] = field(default_factory=dict)
    clusters: str = PLAIN
    is_compared: bool = True


def per_gigabyte(bound: float) -> dict[str, Goal]:
    return {f"{size}, CPU-s/GB": Goal(bound, KAFKA) for size in ("1 KiB", "100 B")}


THRICE_KAFKA = {"rate, 1/s": Goal(3, KAFKA, at_least=True)}
SCALES = {"ratio": Goal(1.5)}
# Loads that measure latency come late, when Kafka is warmest. Those with many partitions follow, since some file systems create files
# slowly after many were deleted.
LOADS = {
    "batches": Load("large batches, librdkafka", partial(librdkafka_batches, "none"), per_gigabyte(0.25)),
    "batches-java": Load("large batches, Java", partial(java_batches, "none"), per_gigabyte(0.25)),
    "commits": Load(f"offset commits of {CONCURRENT} groups", partial(coordinated, "commits"), THRICE_KAFKA),
    "transactions": Load(f"transactions of one record, {CONCURRENT} producers", partial(coordinated, "transactions"), THRICE_KAFKA),
    "cold": Load("single records while a consumer reads from the disk", cold, {"p99, beside to alone": Goal(1.5)}),
    "crowd": Load(
        "1,000 producers with 10 records a second each, 10 groups",
        crowd,
        {"CPU per record, µs": Goal(0.5, BASELINE), "to the consumer p99, ms": Goal(0.1, KAFKA)},
    ),
    "single": Load("1,000 single records a second, 6 partitions", single, {"CPU per request, µs": Goal(0.5, BASELINE)}),
    "wide": Load("single records, 600 partitions, p99 under 100 ms", wide, {"highest rate, 1/s": Goal(3, BASELINE, at_least=True)}),
    "more-connections": Load("ten times the connections", more_connections, SCALES, is_compared=False),
    "more-groups": Load("ten times the groups", more_groups, SCALES, is_compared=False),
    "more-partitions": Load("ten times the partitions", more_partitions, SCALES, is_compared=False),
    "tls": Load("large batches with TLS and zstd, librdkafka", partial(librdkafka_batches, "zstd"), per_gigabyte(0.5), TLS),
    "tls-java": Load("large batches with TLS and zstd, Java", partial(java_batches, "zstd"), per_gigabyte(0.5), TLS),
    "idle": Load(
        "idle with 10,000 partitions, a link and a backup",
        idle,
        {"the cluster, % of a core": Goal(2), "its mirror, % of a core": Goal(2)},
        LINKED,
        is_compared=False,
    ),
}
