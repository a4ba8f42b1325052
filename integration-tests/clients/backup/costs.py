"""Benchmarks: how fast a restore is, what a backup costs producers, and how both grow with the data and with the partitions."""

import argparse
import json
import os
import random
import shutil
import statistics
import tempfile
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from clusters import NOW, RESTORE, Cluster, Site, site
from records import create
from testkit.checks import expect, output, wait_for
from testkit.records import Growth, Writer
from testkit.report import Figure
from testkit.stores import Store, directory
from testkit.usage import peak_mib, process_meter

PARTITIONS = 6
RECORD = random.randbytes(10_000)
PATIENCE = 1_800
# Ten times the size may take this many times as long.
GROWTH_GOAL = 12
# docs/limits.md allows 256 MiB for packs, and 192 MiB for a restore. The rest is for what a broker needs anyway.
MEMORY_GOAL_MIB = 512
FULL_SPEED = f"--flush sync --partitions {PARTITIONS}"
STEADY = f"--flush sync --partitions {PARTITIONS} --batch 16KiB --rate 500 --seconds 10"
WATCHED_ROUNDS = 4


@dataclass(frozen=True)
class Pass:
    seconds: float
    cpu_seconds: float
    peak_mib: float


def new_store(place: Site, name: str) -> Store:
    if place.options.store == "minio":
        return place.bucket(name)
    folder = place.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="seawall-store-", dir=place.options.store))
    return directory(Path(folder)).but(place.key)


def first_backup(cluster: Cluster, store: Store) -> Pass:
    """From `backup start` to the first complete cut."""
    began, used = time.monotonic(), process_meter(cluster.pids())
    cluster.back_up(store, "backup.interval.ms=500")
    wait_for("the first cut is complete", PATIENCE, lambda: cluster.status()["complete_cut"] is not None, 0.2)
    return Pass(time.monotonic() - began, used(), peak_mib(cluster.pids("broker")))


def whole_restore(cluster: Cluster, store: Store) -> Pass:
    """From the command, with its plan, until the topics are open."""
    cluster.add_store(store)
    began, used = time.monotonic(), process_meter(cluster.pids())
    cluster.command(f"{RESTORE} {NOW} --no-wait")
    wait_for("the restore ends", PATIENCE, lambda: cluster.status()["restore"]["state"] == "done", 0.2)
    return Pass(time.monotonic() - began, used(), peak_mib(cluster.pids("broker")))


def compare(what: str, small: Pass, large: Pass) -> list[Figure]:
    return [
        Figure(f"{what}, s", large.seconds),
        Figure(f"{what} of a tenth, s", small.seconds),
        Figure(f"{what}, to that of a tenth", large.seconds / small.seconds, GROWTH_GOAL),
        Figure(f"{what}, CPU-s", large.cpu_seconds),
        Figure(f"{what}, peak memory of a broker, MiB", large.peak_mib, MEMORY_GOAL_MIB),
        Figure(f"{what} of a tenth, peak memory of a broker, MiB", small.peak_mib),
    ]


def bench(cluster: Cluster, load: str) -> Any:
    """The medians of `seawall bench produce`: the cluster's, and the ideal pipeline's if it runs."""
    done = cluster.attempt(f"bench produce --data-dir {cluster.folder / 'dev'} {load} --output json")
    report = json.loads(done.stdout if done.returncode == 3 else output(done))
    for reason in report["void"]:
        print(f"a run does not count: {reason}")
    return report["medians"]


def round_trip(place: Site, megabytes: int) -> tuple[Pass, Pass]:
    """The source is gone before the restore begins, so that the disk needs room for three copies only. The target syncs each of them."""
    store, records = new_store(place, f"speed-{megabytes}"), megabytes * 1_000_000 // len(RECORD)
    source = place.cluster()
    create(source, "large", "flush.policy=os", partitions=PARTITIONS)
    writer = Writer(source.bootstrap)
    for number in range(records):
        # A batch at a time for each partition.
        writer.write("large", number // 95 % PARTITIONS, RECORD)
    writer.flush()
    source.command("config unset flush.policy --topic large")
    backup = first_backup(source, store)
    source.destroy()
    target = place.cluster()
    os.sync()
    restore = whole_restore(target, store)
    expect("restored records", Growth(target.bootstrap, "large", PARTITIONS).records(), records)
    expect("replicas", len(target.view("topic describe large")["topics"][0]["partitions"][0]["replicas"]), 3)
    target.destroy()
    if place.options.store != "minio":
        shutil.rmtree(store.path)
    return backup, restore


def speed(options: argparse.Namespace) -> list[Figure]:
    with site(options, "speed") as place:
        # The ideal pipeline is first, because deleting the restored files would slow it down.
        cluster = place.cluster()
        cluster.command("config set delete.grace.ms=0")
        produced, ideal = (run["mb_per_second"] for run in bench(cluster, f"{FULL_SPEED} --fresh-files"))
        cluster.destroy()
        small, large = round_trip(place, options.megabytes // 10), round_trip(place, options.megabytes)
    restored = options.megabytes / large[1].seconds
    return [
        Figure("restored, MB", options.megabytes),
        Figure("restore, MB/s", restored),
        Figure("first backup, MB/s", options.megabytes / large[0].seconds),
        Figure("producer, MB/s", produced),
        Figure("ideal pipeline, MB/s", ideal),
        Figure("restore / ideal pipeline", restored / ideal, 0.5, more_is_better=True),
        *compare("first backup", small[0], large[0]),
        *compare("restore", small[1], large[1]),
    ]


def in_turns(options: argparse.Namespace, load: str, interval_ms: int) -> tuple[list[Any], list[Any]]:
    """The runs of a load without a backup, and those with one, in one cluster. Each also has the bytes that were `uploaded`."""
    with site(options, "producers") as place:
        cluster, store = place.cluster(), new_store(place, "producers")
        cluster.add_store(store)
        cluster.command(f"config set delete.grace.ms=0 backup.interval.ms={interval_ms}")
        runs: tuple[list[Any], list[Any]] = ([], [])
        for _ in range(options.rounds):
            for has_backup in (False, True):
                if has_backup:
                    cluster.command("backup start --store far")
                before = sum(metric(cluster, "seawall_backup_uploaded_bytes_total"))
                run = bench(cluster, f"{load} --no-ideal --runs 1")[0]
                runs[has_backup].append(run | {"uploaded": sum(metric(cluster, "seawall_backup_uploaded_bytes_total")) - before})
                if has_backup:
                    cluster.command("backup stop --yes")
    for name, some in zip(("without", "with"), runs):
        print(name, "a backup, MB/s and p99:", [(round(run["mb_per_second"]), round(run["latency"]["p99_ms"], 2)) for run in some])
    return runs


def producers(options: argparse.Namespace) -> list[Figure]:
    # With the default interval, a run at full speed would be over before much is uploaded.
    runs = in_turns(options, f"{FULL_SPEED} --seconds 5", 500)
    speeds, cpu = ([statistics.median(run[key] for run in some) for some in runs] for key in ("mb_per_second", "cpu_seconds_per_gb"))
    return [
        Figure("producer without a backup, MB/s", speeds[0]),
        Figure("producer with a backup, MB/s", speeds[1]),
        Figure("throughput that the backup costs, %", 100 * (1 - speeds[1] / speeds[0]), 15),
        Figure("bytes uploaded during the run and its warm-up, to those measured", statistics.median(it["uploaded"] / it["bytes"] for it in runs[1])),
        Figure("without a backup, CPU-s per GB", cpu[0]),
        Figure("with a backup, CPU-s per GB", cpu[1]),
    ]


def latency(options: argparse.Namespace) -> list[Figure]:
    p99 = [statistics.median(run["latency"]["p99_ms"] for run in some) for some in in_turns(options, STEADY, 5_000)]
    return [
        Figure("p99 without a backup, ms", p99[0]),
        Figure("p99 with a backup, ms", p99[1]),
        Figure("p99 that the backup adds, %", 100 * (p99[1] / p99[0] - 1), 25),
    ]


def metric(cluster: Cluster, name: str) -> list[float]:
    """Of each broker."""
    opener, values = urllib.request.build_opener(urllib.request.ProxyHandler({})), []
    for node in cluster.nodes("broker"):
        with opener.open(f"http://{node['metrics']}/metrics") as page:
            values.append(sum(float(line.split()[-1]) for line in page.read().decode().splitlines() if line.startswith(name)))
    return values


def write_round(writer: Writer, count: int) -> None:
    for partition in range(count):
        writer.write("wide", partition, RECORD[:100])
    writer.flush()


def watch(place: Site, cluster: Cluster, writer: Writer, count: int) -> list[Figure]:
    """Counts what the brokers create, and what arrives in the bucket, while each partition gets a record every 5 s."""
    cluster.command("config unset backup.interval.ms")

    def counts() -> tuple[int, list[float], int]:
        """Just after a cut."""
        last = cluster.status()["newest_cut"]
        cluster.wait("the next cut", lambda: cluster.status()["newest_cut"] != last)
        cut, created = cluster.status()["newest_cut"]["number"], metric(cluster, "seawall_backup_uploaded_objects_total")
        return cut, created, len(place.options.minio.mc("ls", "--recursive", f"s3/wide-{count}").splitlines())

    first, ages = counts(), []
    for _ in range(WATCHED_ROUNDS):
        began = time.monotonic()
        write_round(writer, count)
        ages.append(cluster.status()["rpo_seconds"])
        while time.monotonic() < began + 4.5:
            time.sleep(0.5)
            ages.append(cluster.status()["rpo_seconds"])
    last, archivist = counts(), cluster.status()["archivist"]
    rounds = last[0] - first[0]
    uploads = [after - before - (rounds if id == archivist else 0) for id, (before, after) in enumerate(zip(first[1], last[1]), 1)]
    cluster.await_sound(10)
    return [
        Figure("rounds that were watched", rounds),
        Figure("uploads of the busiest broker in a round, beside the cut", max(uploads) / rounds, 1),
        Figure("new objects in the bucket in a round", (last[2] - first[2]) / rounds, len(uploads) + 1),
        Figure("highest RPO, s", max(ages), 10),
    ]


def wide(place: Site, count: int, is_watched: bool) -> tuple[Pass, Pass, list[Figure]]:
    store, source = place.bucket(f"wide-{count}"), place.cluster()
    began = time.monotonic()
    source.command(f"topic create wide --partitions {count} --config flush.policy=os --timeout 100s")
    # Not idempotent: librdkafka sends a request for each partition, and would then have only five under way to each broker.
    writer = Writer(source.bootstrap, {"enable.idempotence": False})
    write_round(writer, count)
    figures = [Figure("creating the topic and writing to each partition, s", time.monotonic() - began)]
    backup = first_backup(source, store)
    figures += watch(place, source, writer, count) if is_watched else []
    source.command("config set backup.interval.ms=500")
    source.pin("all")
    records = Growth(source.bootstrap, "wide", count).records()
    source.destroy()
    target = place.cluster()
    restore = whole_restore(target, store)
    expect("restored records", Growth(target.bootstrap, "wide", count).records(), records)
    target.destroy()
    return backup, restore, figures


def partitions(options: argparse.Namespace) -> list[Figure]:
    with site(options, "partitions") as place:
        small, large = wide(place, options.partitions // 10, False), wide(place, options.partitions, True)
    return [*large[2], *compare("first backup", small[0], large[0]), *compare("restore", small[1], large[1])]
