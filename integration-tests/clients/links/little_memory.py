"""Brokers with the least memory that the manual allows survive compaction, and a link, a backup and many consumers that catch up."""

import argparse
import random
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from testkit.cgroups import memory_limit
from testkit.checks import expect, wait_for
from testkit.records import Growth, Writer, read_committed
from testkit.report import Figure, scratch
from testkit.seawall import LINK, Dev
from testkit.stores import directory
from testkit.usage import memory_mib

LIMIT_BYTES = 512 << 20
CONSUMERS, PARTITIONS, RECORDS, KEYS, VALUE_BYTES = 20, 24, 24_000, 240, 25_000
SECONDS = 600
COMPACTED = "--config cleanup.policy=compact --config segment.ms=2000 --config min.cleanable.dirty.ratio=0.01"
# jemalloc has four arenas for each core that a process may run on, whatever the quota of its container. This is what it does on 64.
LARGE_MACHINE = {"_RJEM_MALLOC_CONF": "narenas:256"}


def limited_cluster(options: argparse.Namespace, folder: Path, cleanup: ExitStack) -> Dev:
    """It has one broker, which therefore does all the work."""
    limited = cleanup.enter_context(memory_limit(LIMIT_BYTES))
    logs = options.logs and Path(options.logs, folder.name)
    cluster = cleanup.enter_context(Dev(options.program, folder, "--controllers=1", "--brokers=1", "--dcs=1", logs=logs))
    cluster.patience = cluster.command_seconds = SECONDS
    cluster.command("config set retention.check.interval.ms=1000")
    cluster.dev("kill broker-1")
    start = [*limited, cluster.program, "dev", "start", "broker-1", "--data-dir", str(cluster.data)]
    subprocess.run(start, env=cluster.environment | LARGE_MACHINE, stdout=subprocess.DEVNULL, check=True)
    expect("whether the broker knows its limit", str(LIMIT_BYTES) in (cluster.data / "broker-1/process.log").read_text(), True)
    return cluster


def write(cluster: Dev, topic: str) -> None:
    writer, value = Writer(cluster.bootstrap), random.randbytes(VALUE_BYTES)
    for number in range(RECORDS):
        # Runs of records go to one partition, so that batches are large.
        key = number // 20 % KEYS
        writer.write(topic, key % PARTITIONS, value, b"%d" % key)
    writer.flush()


def check_alive(brokers: list[int]) -> None:
    expect("brokers that have been killed", [pid for pid in brokers if not Path(f"/proc/{pid}/exe").exists()], [])


def catch_up(cluster: Dev, brokers: list[int]) -> None:
    consumer = Consumer(cluster.client | {"group.id": "readers", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition("backlog", number, OFFSET_BEGINNING) for number in range(PARTITIONS)])
    count = 0

    def has_all() -> bool:
        nonlocal count
        check_alive(brokers)
        count += sum(not message.error() for message in consumer.consume(500, 0.2))
        return count >= RECORDS

    try:
        wait_for(lambda: f"a consumer has {RECORDS} records, not {count}", SECONDS, has_all, 0)
    finally:
        consumer.close()
    expect("records that a consumer has read", count, RECORDS)


def run(options: argparse.Namespace) -> list[Figure]:
    with scratch("links") as folder, ExitStack() as cleanup:
        owner, mirror = clusters = [limited_cluster(options, folder / name, cleanup) for name in ("owner", "mirror")]
        brokers = [cluster.pid(1) for cluster in clusters]
        owner.command(f"backup keygen {folder}/backup.key")
        for cluster, peer in ((owner, mirror), (mirror, owner)):
            cluster.configure(f"peer.{peer.folder.name}", {"bootstrap": peer.bootstrap})
            cluster.configure("store.far", directory(cluster.folder / "store").but({"key.file": f"{folder}/backup.key"}).keys)
        owner.command(f"topic create backlog --partitions {PARTITIONS}")
        owner.command(f"topic create table --partitions {PARTITIONS} {COMPACTED}")
        write(owner, "backlog")

        with ThreadPoolExecutor(CONSUMERS + 1) as threads:
            work = [threads.submit(write, owner, "table"), *(threads.submit(catch_up, owner, brokers) for _ in range(CONSUMERS))]
            mirror.command(f"link create {LINK} --peer owner --topics *")
            for cluster in clusters:
                cluster.command("backup start --store far")
            for each in work:
                each.result()
        for topic in ("backlog", "table"):
            Growth(mirror.bootstrap, topic, PARTITIONS).reach(RECORDS, SECONDS)
        for cluster in clusters:
            cluster.command("backup pin last")
        owner.wait("compaction", lambda: len(read_committed(owner.client, ["table"], SECONDS)) < RECORDS // 2, 2)

        check_alive(brokers)
        return [
            Figure(f"{what} of the {cluster.folder.name}'s broker, MiB", memory_mib(pid, field))
            for cluster, pid in zip(clusters, brokers, strict=True)
            for what, field in (("most memory", "VmHWM"), ("final heap", "RssAnon"))
        ]
