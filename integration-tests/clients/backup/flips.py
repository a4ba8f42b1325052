"""All replicas and the store are damaged at once, under load. The cluster has to mend everything without a command.

From the first damage until all is mended, the case changes no setting, and its commands only look."""

import argparse
import os
import random
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

from clusters import NOW, RESTORE, Cluster, Site, site
from confluent_kafka import Consumer, Message
from faults import Trickle
from records import Ledger, Records, Transfers, create, place, read, record_of, same
from testkit.checks import expect
from testkit.report import Figure
from testkit.stores import Minio, Relay
from upkeep import latest

BUCKET = "flips"
TOPICS = ["orders", "accounts", "table"]
# No setting shortens the pauses of the checks, which last up to a minute and follow each other.
PATIENCE = 300
QUICK_CHECKS = "scrub.bytes.per.second=1000000000 backup.check.bytes.per.second=1000000000"
# The backup checks ten objects a second, and each round adds four.
ROUNDS = "backup.interval.ms=1000"
# The orders then take 16 s to upload again, in which they are damaged once more.
SLOW_UPLOADS = "backup.upload.bytes.per.second=500000"
RECORD_BYTES = 1_000
BATCH_RECORDS = 10
# Orders up to the first offset are sealed in the pack that is removed. The others are in the backup's tail.
SEALED_ORDERS, OLD_ORDERS = 3_000, 8_000
# The orders that all replicas lose: together with the pack, and while the backup uploads again.
FIRST_COMMON, SECOND_COMMON = 3_500, 7_300
# Which record of partition 0 each replica loses alone. They are several segments apart, and from the end.
OWN_DAMAGE = {"orders": [500, 1_500, 2_500], "accounts": [10, 50, 90], "table": [100, 300, 500]}
OLD_TRANSFERS = 130
# These findings depend on the machine.
ABOUT_DISKS = {"disk-low", "disk-filling"}


class Flip:
    """Changes one bit of a record's value, in the segment that has this offset."""

    def __init__(self, log: Path, offset: int, value: bytes | None) -> None:
        assert value, "only a record with a value can be found"
        segments = sorted(log.glob("*.log"))
        self.file = max(file for file in segments if int(file.stem) <= offset)
        expect(f"whether {self.file} is still being written", self.file == segments[-1], False)
        self.sound = self.file.read_bytes()
        position = self.sound.index(value) + len(value) // 2
        with self.file.open("r+b") as file:
            os.pwrite(file.fileno(), bytes([self.sound[position] ^ 1]), position)

    def is_mended(self) -> bool:
        return self.file.exists() and self.file.read_bytes() == self.sound


class Bucket:
    """The objects of a backup, past the relay."""

    def __init__(self, minio: Minio, folder: Path) -> None:
        self.minio, self.download = minio, folder / "object"

    def names(self, kind: str) -> list[str]:
        return sorted(self.minio.mc("find", f"s3/{BUCKET}", "--path", f"*/{kind}/*").split())

    def read(self, name: str) -> bytes:
        self.download.unlink(missing_ok=True)
        self.minio.mc("cp", name, str(self.download))
        return self.download.read_bytes()


class Reader(threading.Thread):
    """A member of a group that reads from the beginning. `read_committed` is librdkafka's default."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.consumer = Consumer(cluster.client | {"group.id": "auditor", "auto.offset.reset": "earliest"})
        self.messages: list[Message] = []
        self.is_over = False
        self.start()

    def run(self) -> None:
        self.consumer.subscribe(TOPICS)
        while not self.is_over:
            self.messages += [message for message in self.consumer.consume(1_000, 0.2) if not message.error()]
        self.consumer.close()

    def records(self, topic: str) -> Records:
        return {place(it): record_of(it) for it in list(self.messages) if it.topic() == topic}

    def finish(self) -> None:
        self.is_over = True
        self.join()
        counts = Counter((it.topic(), place(it)) for it in self.messages)
        expect("records that were read twice", [at for at, count in counts.items() if count > 1], [])


def logs(cluster: Cluster, topic: str) -> list[Path]:
    """The folders of partition 0 on all brokers."""
    topic_id = cluster.view(f"topic describe {topic}")["topics"][0]["topic_id"]
    folders = sorted(cluster.data.glob(f"broker-*/data/partitions/{topic_id}-0"))
    expect(f"the replicas of {topic}/0", len(folders), 3)
    return folders


def write(ledger: Ledger, topic: str, keys: range, value: bytes | None = None) -> None:
    """Writes this value or random ones to partition 0, in small batches."""
    for key in keys:
        ledger.send(topic, 0, value or random.randbytes(RECORD_BYTES), b"%d" % key)
        if key % BATCH_RECORDS == 0:
            ledger.flush()
    ledger.flush()


def compacted_table(cluster: Cluster, ledger: Ledger) -> Records:
    """Returns what all replicas have left. It begins with batches that compaction has not changed, so they are the same in each."""
    create(cluster, "table", "cleanup.policy=compact", "segment.bytes=65536", "min.cleanable.dirty.ratio=0.01", partitions=1)
    stale = random.randbytes(RECORD_BYTES)
    write(ledger, "table", range(100), stale)
    write(ledger, "table", range(100, 700))
    for key in range(10):
        ledger.send("table", 0, None, b"%d" % key)
    write(ledger, "table", range(10, 100))
    write(ledger, "table", range(700, 900))
    folders = logs(cluster, "table")

    def is_compacted() -> bool:
        with suppress(FileNotFoundError):
            return not any(stale in file.read_bytes() for folder in folders for file in folder.glob("*.log"))
        return False

    cluster.wait("all replicas have compacted the table", is_compacted)
    # A further compaction would replace the files whose bytes are compared.
    cluster.command("config set min.compaction.lag.ms=3600000 --topic table")
    return {at: it for at, it in ledger.stored["table"].items() if it.value != stale}


def await_report(cluster: Cluster, kind: str, names: list[str]) -> None:
    """Waits until health has a finding of this kind about one of these files, and checks that it does not say healthy."""

    def reporting() -> Any:
        health = cluster.health()
        reasons = [finding["why"] + finding["what"] for finding in health["findings"] if finding["kind"] == kind]
        return health if any(name in reason for name in names for reason in reasons) else None

    health = cluster.wait(lambda: f"health reports {kind} in one of {names}: {cluster.health()}", reporting)
    expect(f"whether the cluster is healthy with {kind}", health["healthy"], False)


def is_healthy(health: Any) -> bool:
    complaints = {finding["kind"] for finding in health["findings"] if finding["level"] != "note"}
    return health.get("healthy") or set() < complaints <= ABOUT_DISKS


class Trial:
    """A cluster with old segments in a plain, a transactional and a compacted topic, all of which are in its backup."""

    def __init__(self, options: argparse.Namespace, place: Site) -> None:
        self.place, self.relay, self.bucket = place, Relay(options.minio), Bucket(options.minio, place.folder)
        # Without a key, so that a pack can be found by its records.
        self.store = options.minio.bucket(BUCKET)
        self.cluster = cluster = place.cluster()
        cluster.patience = max(cluster.patience, PATIENCE)
        self.ledger = Ledger(cluster)

        create(cluster, "orders", "segment.bytes=262144")
        write(self.ledger, "orders", range(SEALED_ORDERS))
        cluster.add_store(self.store.but({"endpoint": self.relay.endpoint}))
        cluster.command(f"config set {QUICK_CHECKS} {ROUNDS} backup.seal.bytes=30000 retention.check.interval.ms=500")
        cluster.command("backup start --store far --plaintext")
        of_orders = cluster.wait("the orders are sealed", lambda: self.bucket.names("indexes"))
        first = self.ledger.stored["orders"][0, 0].value or b""
        # There are two only if the seal could not take the first one over.
        self.packs = [name for name in self.bucket.names("packs") if first in self.bucket.read(name)]
        expect("whether a pack has the first order", bool(self.packs), True)

        create(cluster, "accounts", "segment.bytes=16384")
        self.transfers = Transfers(cluster, "accounts", value_bytes=500)
        self.index = cluster.wait("accounts are sealed", lambda: [it for it in self.bucket.names("indexes") if it not in of_orders])[0]
        cluster.command("config set backup.seal.bytes=1000000000")
        write(self.ledger, "orders", range(SEALED_ORDERS, OLD_ORDERS))
        self.old_orders, self.table = dict(self.ledger.stored["orders"]), compacted_table(cluster, self.ledger)
        cluster.wait("accounts have old segments", lambda: sum(at[0] == 0 for at in self.accounts()) >= OLD_TRANSFERS)
        cluster.pin("before")
        cluster.await_sound(10)
        cluster.command(f"config set {SLOW_UPLOADS}")
        self.logs = {topic: logs(cluster, topic) for topic in TOPICS}

    def accounts(self) -> Records:
        """With those of aborted transactions."""
        return dict(self.transfers.ledger.stored["accounts"])

    def flip_own(self) -> list[Flip]:
        flips = []
        for topic, records in {"orders": self.old_orders, "accounts": self.accounts(), "table": self.table}.items():
            places = sorted(at for at in records if at[0] == 0)
            for log, number in zip(self.logs[topic], OWN_DAMAGE[topic], strict=True):
                flips.append(Flip(log, places[number][1], records[places[number]].value))
        return flips

    def flip_common(self, offset: int) -> list[Flip]:
        return [Flip(log, offset, self.old_orders[0, offset].value) for log in self.logs["orders"]]

    def damage_and_wait(self) -> Reader:
        """Returns a consumer that began while the damage was there."""
        cluster, bucket, index = self.cluster, self.bucket, self.bucket.read(self.index)
        # The store is slow at first, so the leader knows of damage that it cannot mend yet.
        self.relay.passes_records.clear()
        bucket.minio.mc("rm", self.index, *self.packs)
        own, common, reader = self.flip_own(), self.flip_common(FIRST_COMMON), Reader(cluster)
        await_report(cluster, "log-damaged", [flip.file.name for flip in common])
        self.relay.passes_records.set()

        # Now the new upload needs a batch that the logs lack, and they need it from a backup whose new cuts wait for that upload.
        packs = [Path(name).name for name in self.packs]
        await_report(cluster, "backup-damaged", packs)
        flips = own + common + self.flip_common(SECOND_COMMON)
        expect("whether the backup is still being repaired", "backup-damaged" in [it["kind"] for it in cluster.findings()], True)

        cluster.wait("the index is back", lambda: self.index in bucket.names("indexes"), 1)
        expect("whether the index has its old bytes", bucket.read(self.index) == index, True)
        # As soon as health has no complaint about the backup, all its cuts have to be sound.
        cluster.await_sound(10)
        self.place.verify(self.store)
        cluster.wait(lambda: f"these are mended: {[it.file for it in flips if not it.is_mended()]}", lambda: all(map(Flip.is_mended, flips)))
        cluster.wait(lambda: f"the cluster is healthy: {cluster.health()}", lambda: is_healthy(cluster.health()))
        return reader

    def check_reader(self, reader: Reader) -> dict[str, Records]:
        """Returns the committed records of each topic."""
        accounts = {at: it for at, it in self.accounts().items() if int(it.key or b"") in self.transfers.committed}
        committed = {"orders": self.ledger.stored["orders"], "accounts": accounts, "table": self.table}

        def unread() -> dict[str, int]:
            return {topic: len(records.keys() - reader.records(topic).keys()) for topic, records in committed.items()}

        self.cluster.wait(lambda: f"the consumer has read the rest: {unread()}", lambda: not any(unread().values()), 1)
        reader.finish()
        for topic, records in committed.items():
            same(f"what the consumer has read of {topic}", reader.records(topic), records)
        return committed

    def check_restores(self, committed: dict[str, Records]) -> None:
        cluster = self.cluster
        cluster.pin("after")
        cluster.command("backup stop --yes")
        cluster.command(f"{RESTORE} --pin after --topic orders,accounts,table --as orders-2,accounts-2,table-2 {NOW}")
        for topic in ["orders", "accounts"]:
            same(f"the restored {topic}", read(cluster, f"{topic}-2"), committed[topic])
        # The backup may still have values that compaction has removed.
        table = read(cluster, "table-2")
        same("the restored table", table, committed["table"] | {at: it for at, it in self.ledger.stored["table"].items() if at in table})
        expect("the restored table's values", latest(table), latest(committed["table"]))
        cluster.command(f"{RESTORE} --pin before --topic orders --as orders-old {NOW}")
        same("the cut that needed the removed pack", read(cluster, "orders-old"), self.old_orders)


def run(options: argparse.Namespace) -> list[Figure]:
    with site(options, "flips") as place:
        trial = Trial(options, place)
        cluster, live = trial.cluster, Trickle(trial.ledger, "orders")
        pids, began = cluster.pids(), time.monotonic()
        reader = trial.damage_and_wait()
        mended = time.monotonic() - began
        live.finish()
        trial.transfers.finish()
        expect("the processes", cluster.pids(), pids)
        # A log that is copied anew could have the old bytes too.
        expect("segments that were set aside", list(cluster.data.glob("broker-*/data/strays/**/*.log")), [])
        trial.check_restores(trial.check_reader(reader))
        place.verify(trial.store)
        return [Figure("everything is mended after, s", mended), Figure("longest wait of a producer meanwhile, s", live.longest)]
