"""A link beside MirrorMaker 2, and what a link costs the producers at its source."""

import argparse
import os
import random
import signal
import statistics
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

import apache
from regions import PORT_BASE, Regions, started, without_syncs
from testkit.checks import Failure
from testkit.records import Growth, Writer, fill
from testkit.report import Figure
from testkit.seawall import LINK
from testkit.usage import cpu_meter, process_meter, threads

PARTITIONS = 6
RECORD_BYTES = 1_000
WARM_UP_RECORDS = 200_000
RECORDS = 300_000
# East's first broker, without the simulated WAN, which MirrorMaker does not pass either.
DIRECT = f"127.0.0.1:{PORT_BASE + 110}"
# Its producer gets the batches and the queue that guides to tuning it recommend.
MIRROR_MAKER = """clusters = east, west
east.bootstrap.servers = {east}
west.bootstrap.servers = {west}
east->west.enabled = true
east->west.topics = copied
tasks.max = 2
replication.factor = 3
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
sync.topic.acls.enabled = false
west.producer.batch.size = 500000
west.producer.linger.ms = 10
"""
ROUNDS = 4
# A round has to last several seconds. After a short one, the mirror does most of its copying when the producer has already finished.
WRITTEN_BYTES = 320_000_000
LARGE_RECORD = random.randbytes(10_000)
TRANSACTION_SECONDS = 4


@dataclass(frozen=True)
class Copying:
    megabytes_per_second: float
    # CPU-seconds per GB.
    copier: float
    everything: float


def catch_up(options: argparse.Namespace, copy: Growth, begin: Callable[[], object], copier: Callable[[], float], every: list[int]) -> Copying:
    """Measures a copier that has been held back. The time counts from its first record."""
    everything = process_meter(every)
    begin()
    copy.reach(WARM_UP_RECORDS + 1, options.patience, 0.01)
    left, began = WARM_UP_RECORDS + RECORDS - copy.records(), time.monotonic()
    copy.reach(WARM_UP_RECORDS + RECORDS, options.patience, 0.03)
    seconds, gigabytes = time.monotonic() - began, RECORDS * RECORD_BYTES / 1e9
    return Copying(left * RECORD_BYTES / 1e6 / seconds, copier() / gigabytes, everything() / gigabytes)


def beside_mirror_maker(options: argparse.Namespace) -> list[Figure]:
    with started(options, f"--no-link -X broker:peer.direct.bootstrap={DIRECT}") as regions:
        east, west, nodes = regions["east"].bootstrap, regions["west"].bootstrap, regions["east"].pids() + regions["west"].pids()
        if DIRECT not in east.split(","):
            raise Failure(f"{DIRECT} is none of east's brokers: {east}")
        without_syncs(regions)
        regions["east"].command(f"topic create copied --partitions {PARTITIONS}")
        regions["west"].command(f"link create {LINK} --peer direct --topics copied")
        theirs, ours = Growth(west, "east.copied", PARTITIONS), Growth(west, "copied", PARTITIONS)
        with apache.mirror_maker(options, MIRROR_MAKER.format(east=east, west=west)) as process:
            fill(east, "copied", PARTITIONS, WARM_UP_RECORDS, RECORD_BYTES)
            for copy in (ours, theirs):
                copy.reach(WARM_UP_RECORDS, options.patience)
            regions["west"].command(f"link pause {LINK}")
            process.send_signal(signal.SIGSTOP)
            fill(east, "copied", PARTITIONS, RECORDS, RECORD_BYTES)
            used = process_meter([process.pid])
            maker = catch_up(options, theirs, lambda: process.send_signal(signal.SIGCONT), used, [*nodes, process.pid])
        used = cpu_meter(threads(regions["west"].pids("broker"), "mirror"))
        link = catch_up(options, ours, lambda: regions["west"].command(f"link resume {LINK}"), used, nodes)
    return [
        Figure("MirrorMaker, MB/s", maker.megabytes_per_second),
        Figure("link, MB/s", link.megabytes_per_second),
        Figure("link / MirrorMaker, throughput", link.megabytes_per_second / maker.megabytes_per_second, 2, more_is_better=True),
        Figure("MirrorMaker's process, CPU-s per GB", maker.copier),
        Figure("the link's threads, CPU-s per GB", link.copier),
        Figure("link / MirrorMaker, CPU time", link.copier / maker.copier, 0.25),
        Figure("MirrorMaker and both clusters, CPU-s per GB", maker.everything),
        Figure("link and both clusters, CPU-s per GB", link.everything),
    ]


def pin(processes: list[int], cores: list[int]) -> None:
    for thread in threads(processes):
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread.name), cores)


def write(writer: Writer, topic: str, source: list[int]) -> tuple[float, float]:
    """MB/s of a producer that writes as fast as it can, and the CPU-seconds of the source per GB."""
    began, used = time.monotonic(), process_meter(source)
    for number in range(WRITTEN_BYTES // len(LARGE_RECORD)):
        writer.write(topic, number % PARTITIONS, LARGE_RECORD)
    writer.flush()
    return WRITTEN_BYTES / 1e6 / (time.monotonic() - began), used() * 1e9 / WRITTEN_BYTES


def transact(writer: Writer, topic: str) -> list[float]:
    """The times, in ms, of transactions that write a record to each of two partitions."""
    times, end = [], time.monotonic() + TRANSACTION_SECONDS
    while (began := time.monotonic()) < end:
        writer.producer.begin_transaction()
        for partition in (0, 1):
            writer.write(topic, partition, b"record")
        writer.producer.commit_transaction(60)
        times.append(1_000 * (time.monotonic() - began))
    return times


def costs(options: argparse.Namespace, regions: Regions) -> list[Figure]:
    """Takes turns between a topic outside the link, while the link is paused, and one inside."""
    east, source, topics = regions["east"].bootstrap, regions["east"].pids(), ("plain", "linked")
    without_syncs(regions)
    for topic in topics:
        regions["east"].command(f"topic create {topic} --partitions {PARTITIONS}")
    regions["west"].command(f"link create {LINK} --peer east --topics linked --transactional-ids linked")
    writer, transactional = Writer(east), {topic: Writer(east, {"transactional.id": topic, "linger.ms": 0}) for topic in topics}
    written: dict[str, list[tuple[float, float]]] = {topic: [] for topic in topics}
    times: dict[str, list[float]] = {topic: [] for topic in topics}
    copied: list[float] = []
    original, copy = (Growth(regions[region].bootstrap, "linked", PARTITIONS) for region in ("east", "west"))
    for topic in topics:
        transactional[topic].producer.init_transactions(60)
    # The first round warms up.
    for number in range(ROUNDS + 1):
        for topic in topics:
            regions["west"].command(f"link {'resume' if topic == 'linked' else 'pause'} {LINK}")
            if topic == "linked":
                regions["west"].await_mirror(1)
            took = transact(transactional[topic], topic)
            before = copy.records()
            speed = write(writer, topic, source)
            copied += [(copy.records() - before) * len(LARGE_RECORD) / WRITTEN_BYTES] if number and topic == "linked" else []
            copy.reach(original.records(), options.patience)
            times[topic] += took if number else []
            written[topic] += [speed] if number else []
    print("MB/s in each round:", {topic: [round(run[0]) for run in written[topic]] for topic in topics})
    speeds, cpu = ([statistics.median(run[column] for run in written[topic]) for topic in topics] for column in (0, 1))
    p99 = [statistics.quantiles(times[topic], n=100)[-1] for topic in topics]
    return [
        Figure("producer without a link, MB/s", speeds[0]),
        Figure("producer with a link, MB/s", speeds[1]),
        Figure("throughput that the link costs, %", 100 * (1 - speeds[1] / speeds[0]), 10),
        Figure("share of a round that the mirror had when the producer finished", statistics.median(copied)),
        Figure("source without a link, CPU-s per GB", cpu[0]),
        Figure("source with a link, CPU-s per GB", cpu[1]),
        Figure("p99 of transactions without a link, ms", p99[0]),
        Figure("p99 of transactions with a link, ms", p99[1]),
        Figure("p99 that the link adds, %", 100 * (p99[1] / p99[0] - 1), 20),
    ]


def at_the_source(options: argparse.Namespace) -> list[Figure]:
    """The source and its producers get half of the cores, and the mirror and the WAN the rest, as if they had machines of their own."""
    cores = sorted(os.sched_getaffinity(0))
    half = max(1, len(cores) // 2)
    try:
        os.sched_setaffinity(0, cores[-half:])
        with started(options, "--no-link") as regions:
            pin([*regions["east"].pids(), os.getpid()], cores[:half])
            return costs(options, regions)
    finally:
        pin([os.getpid()], cores)


def run(options: argparse.Namespace) -> list[Figure]:
    figures = beside_mirror_maker(options)
    print(*figures, sep="\n", flush=True)
    return figures + at_the_source(options)
