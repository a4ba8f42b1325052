"""People destroy things in a running cluster, and a restore undoes it."""

import argparse
import json
import random
import time
from datetime import UTC, datetime

from clusters import NOW, QUICK, RESTORE, Cluster, site
from records import PARTITIONS, Ledger, create, read, same
from testkit.checks import expect
from testkit.report import Figure
from testkit.stores import directory

TOPICS = ["deleted", "trimmed", "expired"]
UNDO_GOAL = 60
YEAR_MS = 365 * 86_400_000


def undo(cluster: Cluster, what: str, choice: str, state: str, *mistakes: str) -> Figure:
    """Makes mistakes that change what the command `state` prints. The plan has to show them, and to change nothing."""
    before = cluster.command(state)
    for mistake in mistakes:
        cluster.command(mistake)
    after = cluster.attempt(state).stdout
    expect(f"whether the mistake with {what} has an effect", after != before, True)
    began, restore = time.monotonic(), f"{RESTORE} --pin before {choice}"
    plan = cluster.view(restore)
    expect(f"whether the plan shows the {what}", any(not difference["kept"] for difference in plan["differences"]), True)
    expect(f"the {what} after the plan", cluster.attempt(state).stdout, after)
    cluster.command(f"{restore} {NOW}")
    took = time.monotonic() - began
    expect(f"the restored {what}", cluster.command(state), before)
    expect(f"what is left to restore of the {what}", [it for it in cluster.view(restore)["differences"] if not it["kept"]], [])
    return Figure(f"undoing {what} takes, s", took, UNDO_GOAL)


def small(cluster: Cluster) -> list[Figure]:
    figures = [
        undo(cluster, "a reset group", "--group billing", "group lag billing", "group reset-offsets billing --to latest --execute"),
        undo(cluster, "a deleted group", "--group billing", "group lag billing", "group delete billing --yes"),
        undo(cluster, "deleted ACLs", "--acls", "acl list", "acl remove app"),
        undo(cluster, "a deleted user", "--users app", "user list", "user remove app"),
        undo(cluster, "a quota", "--quotas", "quota list", "quota set --for-user app producer_byte_rate=1024"),
        undo(cluster, "a cluster's config", "--configs cluster", "config list", "config set num.partitions=7"),
    ]
    shown, change = "config list --topic trimmed", "config set max.message.bytes=2000 segment.bytes=99999 --topic trimmed"
    figures.append(undo(cluster, "a topic's config", "--configs topic:trimmed", shown, change))
    as_app = f"--user app --password-file {cluster.folder / 'dev/users/app.password'}"
    cluster.command(f"{as_app} topic list")
    cluster.refuses(f"{as_app} {RESTORE} --acls {NOW}", 5)
    cluster.refuses(f"{as_app} backup stop --yes", 5)
    return figures


def run(options: argparse.Namespace) -> list[Figure]:
    with site(options, "mistakes") as place:
        store, cluster = place.bucket("mistakes"), place.cluster("--secure")
        cluster.log_in("admin", cluster.password("admin"))
        cluster.back_up(store, f"{QUICK} delete.grace.ms=0 retention.check.interval.ms=100")
        cluster.command("quota set --for-user app producer_byte_rate=50000000")
        ledger = Ledger(cluster)
        for topic in TOPICS:
            create(cluster, topic, "segment.bytes=16384")
            ledger.write(topic, 400, 500)
        cluster.command("consume trimmed --group billing --from earliest --count 150 --format %o")
        cluster.pin("before")
        figures = small(cluster)

        records = {topic: ledger.write(topic, 400, 500) for topic in TOPICS}
        acls, read_to = cluster.command("acl list"), cluster.offsets("billing", "trimmed")
        configs = [cluster.command(f"config list --topic {topic}") for topic in TOPICS]
        # The cut after the newest one may have been taken already.
        wanted = cluster.status()["newest_cut"]["number"] + 2
        cluster.wait("a cut has all records", lambda: cluster.status()["complete_cut"]["number"] >= wanted)
        moment = datetime.now(UTC).isoformat(timespec="milliseconds")
        cluster.command("topic delete deleted --yes")
        for partition in range(PARTITIONS):
            cluster.command(f"topic trim trimmed --partition {partition} --before end --yes")
        cluster.command("config set retention.ms=1 --topic expired --yes")
        cluster.command("acl remove app")
        cluster.wait("retention has deleted all records", lambda: not read(cluster, "expired"))
        expect("what is left", (read(cluster, "trimmed"), "User:app" in cluster.command("acl list")), ({}, False))
        cluster.pin("after")

        began = time.monotonic()
        cluster.command("topic delete trimmed expired --yes")
        cluster.command(f"{RESTORE} --at {moment} --topic {','.join(TOPICS)} --acls {NOW}")
        figures.append(Figure("undoing a deletion, a trim, retention and ACLs takes, s", time.monotonic() - began, UNDO_GOAL))
        for topic in TOPICS:
            same(topic, read(cluster, topic), records[topic])
        expect("the configs", [cluster.command(f"config list --topic {topic}") for topic in TOPICS], configs)
        expect("the ACLs and the group", (cluster.command("acl list"), cluster.offsets("billing", "trimmed")), (acls, read_to))
        cluster.await_sound()
        place.verify(store)
        return figures


def write_odd(cluster: Cluster) -> None:
    """Null and empty in each field, every codec, times that are far off, and a large batch."""
    for partition, codec in enumerate(["none", "gzip", "snappy", "lz4", "zstd"]):
        ledger = Ledger(cluster, {"compression.type": codec, "message.max.bytes": 20_000_000})
        for field in (None, b"", b"\0\xff" * 100):
            ledger.send("odd", partition, field, field, [("same", field), ("same", b"again")])
        for timestamp in (-1, 1, int(time.time() * 1_000) - 9 * YEAR_MS, int(time.time() * 1_000) + 9 * YEAR_MS):
            ledger.producer.produce("odd", b"%d" % timestamp, partition=partition, timestamp=timestamp)
        ledger.send("odd", partition, random.randbytes(9_000_000 if codec == "none" else 9))
        ledger.flush()


def oddities(options: argparse.Namespace) -> list[Figure]:
    """What other systems' backups have got wrong."""
    with site(options, "oddities") as place:
        store, cluster = directory(place.folder / "store").but(place.key), place.cluster()
        create(cluster, "odd", "retention.ms=-1", "max.message.bytes=20000000", f"message.timestamp.after.max.ms={10 * YEAR_MS}", partitions=6)
        create(cluster, "short", "segment.bytes=16384", "retention.bytes=40000")
        create(cluster, "twice")
        cluster.command("config set retention.check.interval.ms=100 delete.grace.ms=0")
        write_odd(cluster)
        ledger = Ledger(cluster)
        for _ in range(8):
            ledger.write("short", 4 * 20, 1_000)
        cluster.wait("retention has deleted records", lambda: len(read(cluster, "short")) <= 4 * 60)
        cluster.back_up(store)
        # A topic that is deleted and created again is another one.
        first, early = ledger.write("twice", 100), cluster.pin("first")
        cluster.command("topic delete twice --yes")
        create(cluster, "twice")
        Ledger(cluster).write("twice", 40)
        cluster.command("topic alter twice --partitions 5")
        cluster.command(f"{RESTORE} --cut {early['number']} --topic twice --as once {NOW}")
        same("the earlier topic of that name", read(cluster, "once"), first)
        # A restored topic is backed up like any other.
        Ledger(cluster).write("once", 8)
        cluster.pin("all")
        records = {topic: read(cluster, topic) for topic in ("odd", "short", "twice", "once")}
        expect("the odd records", len(records["odd"]), 5 * 8)
        dumped = place.tools.command(f"backup dump {store.options} --topic once --output json").splitlines()
        expect("what dump prints", {(it["partition"], it["offset"]) for it in map(json.loads, dumped)}, records["once"].keys())
        cluster.destroy()

        # A directory that another tool has copied to a bucket can be restored from there, and so can a copy of that.
        bucket, copy = place.bucket("oddities"), directory(place.folder / "copy").but(place.key)
        (store.path / ".DS_Store").write_text("left by a file manager")
        options.minio.mc("mirror", str(store.path), "s3/oddities/shop")
        place.tools.command(f"backup copy {bucket.options} --to {copy.keys['url']}")
        place.verify(copy)
        new = place.cluster("--brokers 1 --dcs 1")
        new.add_store(bucket.but({"url": "s3://oddities/shop/"}))
        new.command(f"{RESTORE} {NOW}")
        new.dev("kill broker-1")
        new.dev("start broker-1")
        for topic, expected in records.items():
            same(topic, read(new, topic), expected)
        new.await_sound(None, "backup-not-started")
        return []
