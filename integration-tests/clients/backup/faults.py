"""Brokers die or freeze, the store is away until a disk fills up, and a clone writes the same history."""

import argparse
import os
import random
import shutil
import signal
import threading
import time

from clusters import NOW, QUICK, RESTORE, Cluster, Site, has_namespaces, site
from records import PARTITIONS, Ledger, Transfers, create, read, same, whole_transfers
from testkit.checks import expect
from testkit.report import Figure
from testkit.seawall import crash
from testkit.stores import Relay, Store, directory

CHECKED_CUTS = 100
CATCH_UP_GOAL = 10
DISK_MB = 360
FILLER = random.randbytes(50_000)


class Trickle(threading.Thread):
    """Writes a few records at a time, and notes the longest wait for their acknowledgement."""

    def __init__(self, ledger: Ledger, topic: str) -> None:
        super().__init__(daemon=True)
        self.ledger, self.topic, self.longest, self.is_over = ledger, topic, 0.0, threading.Event()
        self.start()

    def run(self) -> None:
        while not self.is_over.wait(0.02):
            began = time.monotonic()
            for partition in range(PARTITIONS):
                self.ledger.send(self.topic, partition, b"live")
            self.ledger.producer.flush(self.ledger.patience)
            self.longest = max(self.longest, time.monotonic() - began)

    def finish(self) -> None:
        self.is_over.set()
        self.join()
        self.ledger.flush()


def restart(cluster: Cluster, broker: int) -> None:
    cluster.dev(f"kill broker-{broker}")
    cluster.dev(f"start broker-{broker}")


def renamed(options: argparse.Namespace) -> list[Figure]:
    with site(options, "renamed") as place:
        relay, cluster = Relay(options.minio), place.cluster()
        store = place.bucket("renamed").but({"endpoint": relay.endpoint})
        cluster.back_up(store)
        create(cluster, "orders")
        ledger = Ledger(cluster)
        records = ledger.write("orders", 4_000, 10_000)
        cluster.command("consume orders --group billing --from earliest --count 1000 --format %o")
        cluster.pin("before")
        live = Trickle(ledger, "orders")
        restore = f"{RESTORE} --pin before --topic orders --as orders-old {NOW}"

        relay.passes_records.clear()
        cluster.command(f"{restore} --no-wait")
        cluster.await_finding("restore-running", "note")
        expect("whether a topic can be read during its restore", cluster.attempt("consume orders-old -e --timeout 300ms").returncode > 0, True)
        expect("what a cancellation deletes", cluster.view("backup restore --cancel --yes")["deleted_topics"], ["orders-old"])
        cluster.command(f"{restore} --no-wait")
        archivist = cluster.status()["archivist"]
        restart(cluster, archivist)
        expect("whether the same command continues", cluster.view(f"{restore} --no-wait")["continued"], True)
        # This leader dies while records arrive.
        victim = cluster.view("topic describe orders-old")["topics"][0]["partitions"][0]["leader"] or archivist
        pid = cluster.pid(victim)
        relay.has_passed_records.clear()
        relay.passes_records.set()
        expect("whether records arrive", relay.has_passed_records.wait(options.patience), True)
        crash([pid])
        cluster.wait(lambda: f"the restore ends: {cluster.status()}", lambda: cluster.status()["restore"]["state"] == "done")
        cluster.dev(f"start broker-{victim}")
        live.finish()

        same("the restored topic", read(cluster, "orders-old"), records)
        expect("the group's offsets", cluster.offsets("billing", "orders-old"), cluster.offsets("billing", "orders"))
        # The restored batches have this producer's id, and the sequence numbers that it uses again in another topic.
        more = ledger.write("orders-old", 8)
        expect("new records at old offsets", more.keys() & records.keys(), set())
        same("the restored topic with new records", read(cluster, "orders-old"), records | more)
        same("the live topic", read(cluster, "orders"), ledger.stored["orders"])
        cluster.await_sound()
        place.verify(store)
        return [Figure("longest wait of the live producer, s", live.longest)]


def check_cuts(place: Site, store: Store) -> int:
    """Each exact cut has whole transfers, and at least those of the cut before. Returns how many different states there are."""
    cuts = place.tools.view(f"backup list {store.options} --cuts {CHECKED_CUTS}")["histories"][0]["cuts"]
    lasts = []
    # On a busy machine, a coordinator may be loading or late.
    for cut in [cut for cut in cuts if not cut["inexact"]]:
        lines = place.tools.command(f"backup dump {store.options} --topic accounts --cut {cut['cut']['number']} --format %k/%v\\n")
        lasts.append(whole_transfers((int(key), int(value)) for key, value in (line.split("/") for line in lines.split())))
    expect("whether most cuts are exact", 2 * len(lasts) > len(cuts), True)
    expect("the order of the cuts", lasts, sorted(lasts))
    return len(set(lasts))


def outage(options: argparse.Namespace) -> list[Figure]:
    with site(options, "outage") as place:
        relay, cluster, store = Relay(options.minio), place.cluster(), place.bucket("outage")
        create(cluster, "accounts")
        create(cluster, "brief", "segment.bytes=16384", "retention.ms=1", "flush.policy=os")
        create(cluster, "orders")
        transfers, ledger = Transfers(cluster, "accounts"), Ledger(cluster)
        cluster.back_up(store.but({"endpoint": relay.endpoint}), "backup.interval.ms=100 retention.check.interval.ms=100")
        cluster.wait("some cuts", lambda: (cluster.status()["complete_cut"] or {"number": 0})["number"] >= 20)
        cluster.await_sound()

        relay.is_away, began, before = True, time.monotonic(), len(transfers.committed)
        live = Trickle(ledger, "orders")
        brief = Ledger(cluster).write("brief", 400, 1_000)
        cluster.await_finding("backup-store", "weak", "store")
        away = time.monotonic() - began
        expect("whether the RPO has grown with the outage", cluster.health()["backup"]["rpo_seconds"] > away - 2, True)
        same("records that retention may not delete yet", read(cluster, "brief"), brief)
        expect("whether a trim passes the backup", cluster.attempt("topic trim orders -p 0 --before end -y --timeout 1s").returncode, 7)
        during = len(transfers.committed) - before
        expect("whether transfers went on", during > 0, True)

        relay.is_away, back = False, time.monotonic()
        cluster.await_sound(1.5)
        caught_up = time.monotonic() - back
        cluster.wait("retention goes on", lambda: not read(cluster, "brief"))
        live.finish()
        transfers.finish()
        cluster.command("backup pin after")
        cluster.command("backup stop --yes")
        cluster.command(f"{RESTORE} --topic accounts,orders --as accounts-2,orders-2 {NOW}")
        expect("the last restored transfer", transfers.check(read(cluster, "accounts-2")), max(transfers.committed))
        same("the restored topic", read(cluster, "orders-2"), read(cluster, "orders"))
        place.verify(store)
        return [
            Figure("the store is away for, s", away),
            Figure("longest wait of a producer meanwhile, s", live.longest),
            Figure("the backup catches up in, s", caught_up, CATCH_UP_GOAL),
            Figure("different cuts whose sums hold", check_cuts(place, store)),
        ]


def full_disk(options: argparse.Namespace) -> list[Figure]:
    """The store is away while a producer writes more than the disk holds. Retention has to give up waiting, and health has to say so."""
    if not has_namespaces("a disk that fills up"):
        return []
    with site(options, "full-disk") as place:
        relay, store = Relay(options.minio), place.bucket("full-disk")
        node = place.small_node(store.but({"endpoint": relay.endpoint}), DISK_MB)
        node.command(f"config set {QUICK} retention.check.interval.ms=100")
        node.command("backup start --store far")
        create(node, "orders", "segment.bytes=1000000", "retention.bytes=3000000")
        ledger = Ledger(node)
        early = ledger.write("orders", 100)
        node.pin("early")
        relay.is_away, longest = True, 0.0
        for _ in range(DISK_MB * 9 // 8):
            began = time.monotonic()
            for number in range(20):
                ledger.send("orders", number % PARTITIONS, FILLER)
            ledger.flush()
            longest = max(longest, time.monotonic() - began)
            time.sleep(0.05)
        node.await_finding("backup-yielded", "weak")
        expect("whether the status says that retention waits", node.status()["holds_back"], False)

        relay.is_away = False
        node.await_sound()
        expect("whether retention waits again", node.status()["holds_back"], True)
        node.pin("late")
        node.command(f"{RESTORE} --pin early --topic orders --as early {NOW}")
        same("the cut before the outage", read(node, "early"), early)
        node.command(f"{RESTORE} --pin late --topic orders --as late {NOW}")
        same("the cut after the outage", read(node, "late"), read(node, "orders"))
        place.verify(store)
        return [Figure("longest wait of the producer, s", longest)]


def offline(options: argparse.Namespace) -> list[Figure]:
    """The archivist is frozen, and with it the only replica of a partition. Then it wakes beside its successor."""
    with site(options, "offline") as place:
        store, cluster = place.bucket("offline"), place.cluster()
        create(cluster, "accounts")
        create(cluster, "plain")
        cluster.command(f"topic create single --partitions {PARTITIONS} --replicas 1")
        cluster.back_up(store)
        single, transfers = Ledger(cluster).write("single", 100), Transfers(cluster, "accounts")
        cluster.wait("some transfers", lambda: len(transfers.committed) > 10)
        cluster.pin("before")
        archivist = cluster.status()["archivist"]
        pid = cluster.pid(archivist)
        cluster.connect_to([node["address"] for node in cluster.nodes("broker") if node["id"] != archivist])
        os.kill(pid, signal.SIGSTOP)
        frozen_at = time.monotonic()
        try:

            def exactness() -> dict[str, bool]:
                return {topic["name"]: topic["exact"] for topic in cluster.view("backup status --topics")["topics"]}

            cluster.wait(lambda: f"only one topic is inexact: {exactness()}", lambda: exactness().items() >= {("single", False), ("accounts", True)})
            replaced = time.monotonic() - frozen_at
            # A new producer, because librdkafka waits long for the answer of a frozen broker.
            plain = Ledger(cluster).write("plain", 100)
            due, due_ms = max(transfers.committed), time.time() * 1_000
            first = cluster.status()["newest_cut"]["number"]
            cluster.wait("further cuts", lambda: cluster.status()["newest_cut"]["number"] > first + 5)
            status = cluster.status()
            expect("whether the RPO hides the offline topic", status["rpo_seconds"] < time.monotonic() - frozen_at - 2, False)
            newest = status["newest_cut"]["number"]
            expect("whether the cut for the whole cluster is later than the failure", status["complete_cut"]["time_ms"] > due_ms, False)
        finally:
            os.kill(pid, signal.SIGCONT)
        cluster.await_sound()
        transfers.finish()

        cluster.command(f"{RESTORE} --cut {newest} --topic accounts,plain --as exact,meanwhile {NOW}")
        same("what was written meanwhile", read(cluster, "meanwhile"), plain)
        expect("whether the exact topic has its transfers", transfers.check(read(cluster, "exact")) >= due, True)
        cluster.refuses(f"{RESTORE} --cut {newest} --topic single --as doubtful {NOW}", 4, "is inexact", "single")
        expect("what the plan calls it", cluster.view(f"{RESTORE} --cut {newest} --topic single --as doubtful --inexact")["exact"], False)
        cluster.command(f"{RESTORE} --cut {newest} --topic single --as doubtful --inexact {NOW}")
        same("the inexact topic", read(cluster, "doubtful"), single)
        cluster.pin("after")
        cluster.command(f"{RESTORE} --pin after --topic accounts --as all {NOW}")
        expect("the last restored transfer", transfers.check(read(cluster, "all")), max(transfers.committed))
        place.verify(store)
        return [Figure("another archivist writes exact cuts after, s", replaced)]


def clone(options: argparse.Namespace) -> list[Figure]:
    """The two take turns at the same addresses, as after a snapshot of all disks was put back."""
    with site(options, "clone") as place:
        store, cluster = directory(place.folder / "store").but(place.key), place.cluster()
        root, aside = cluster.folder / "dev", place.folder / "aside"

        def swap() -> None:
            cluster.dev("stop")
            root.rename(place.folder / "between")
            aside.rename(root)
            (place.folder / "between").rename(aside)
            cluster.start()

        create(cluster, "orders")
        cluster.back_up(store, QUICK)
        common = Ledger(cluster).write("orders", 100)
        cluster.dev("stop")
        shutil.copytree(root, aside)
        cluster.start()
        original = common | Ledger(cluster).write("orders", 100)
        cluster.pin("original")

        swap()
        cloned = common | Ledger(cluster).write("orders", 200)
        cluster.await_finding("backup-halted", "broken", "--take-over")
        expect("the clone's RPO", cluster.status()["rpo_seconds"], None)
        expect("whether the clone can pin", cluster.attempt("backup pin never").returncode > 0, True)
        cluster.command("backup start --store far --take-over")
        cluster.pin("clone")
        cluster.await_sound(3, "backup-superseded")
        cluster.await_finding("backup-superseded", "note", "rival-")
        for pin, expected in [("original", original), ("clone", cloned)]:
            cluster.command(f"{RESTORE} --pin {pin} --topic orders --as {pin} {NOW}")
            same(f"the records of the {pin}", read(cluster, pin), expected)

        swap()
        cluster.await_finding("backup-halted", "broken", "--take-over")
        place.verify(store)
        return []
