"""Sealing and expiry delete nothing that is needed, also with object lock and with brokers that may not delete."""

import argparse
import json
import random

from clusters import NOW, QUICK, RESTORE, site
from faults import Trickle
from records import PARTITIONS, Ledger, Records, create, read, same
from testkit.checks import expect, refusal
from testkit.report import Figure
from testkit.stores import directory

# As in the manual.
BROKER_RIGHTS = ["PutObject", "GetObject", "GetObjectVersion"]
EXPIRY_RIGHTS = [*BROKER_RIGHTS, "DeleteObject", "GetObjectRetention", "PutObjectRetention"]
KEYS = 200


def locked(options: argparse.Namespace) -> list[Figure]:
    with site(options, "locked") as place:
        minio, tools, root = options.minio, place.tools, place.bucket("locked", "--with-lock")
        store, expiry = root.but(minio.user("broker", "locked", BROKER_RIGHTS)), root.but(minio.user("expiry", "locked", EXPIRY_RIGHTS))
        minio.mc("retention", "set", "--default", "compliance", "1d", "s3/locked")
        cluster = place.cluster()
        create(cluster, "orders")
        cluster.back_up(store, f"{QUICK} backup.seal.ms=1000")
        ledger = Ledger(cluster)
        ledger.write("orders", 100)
        early = cluster.pin("early")
        pinned = ledger.write("orders", 100)
        cluster.pin("kept")
        for partition in range(PARTITIONS):
            cluster.command(f"topic trim orders --partition {partition} --before end --yes")
        live = Trickle(ledger, "orders")
        expect("whether a broker's key can remove a pin", tools.attempt(f"backup unpin early {store.options}").returncode > 0, True)
        tools.command(f"backup unpin early {expiry.options}")
        expire = "backup expire --keep 1s"
        cluster.wait("old cuts", lambda: tools.view(f"{expire} {expiry.options}")["histories"][0]["deleted"]["objects"] > 20)
        denied = tools.attempt(f"{expire} {store.options} {NOW}")
        refusal(denied, denied.returncode or 1, "denied")
        deleted = sum(tools.view(f"{expire} {expiry.options} {NOW}")["histories"][0]["deleted"]["objects"] for _ in range(3))
        expect("whether expiry has deleted anything", deleted > 20, True)
        cluster.refuses(f"{RESTORE} --at {early['time']} --topic orders --as early", 4, "begins with cut")
        cluster.command(f"{RESTORE} --pin kept --topic orders --as kept {NOW} --no-wait")
        tools.command(f"{expire} {expiry.options} {NOW}")
        cluster.wait("the restore ends", lambda: cluster.status()["restore"]["state"] == "done")
        same("the pinned cut", read(cluster, "kept"), pinned)
        live.finish()
        cluster.pin("last")
        records = read(cluster, "orders")
        cluster.await_sound()
        place.verify(store)

        history = tools.view(f"backup expire --keep 3d --lock {expiry.options} {NOW}")["histories"][0]
        lock = json.loads(minio.mc("retention", "info", "--json", f"s3/locked/shop/{history['history']}/history"))
        expect("the day on which the lock ends", lock["until"][:10], history["locked_until"][:10])
        # Whoever has every right can only hide the objects.
        minio.mc("rm", "--recursive", "--force", "s3/locked/shop")
        cluster.await_finding("backup-halted", "broken")
        cluster.destroy()
        new = place.cluster("--brokers 1 --dcs 1")
        new.add_store(store.but({"first.versions": "true"}))
        new.command(f"{RESTORE} --pin last {NOW}")
        same("the first versions", read(new, "orders"), records)
        place.verify(store, "--first-versions")
        return [Figure("objects that expiry has deleted during uploads", deleted)]


def latest(records: Records) -> dict[bytes | None, bytes]:
    values = {record.key: record.value for _, record in sorted(records.items())}
    return {key: value for key, value in values.items() if value is not None}


def compacted(options: argparse.Namespace) -> list[Figure]:
    """Keys are overwritten and deleted while the log is compacted and its copy is sealed. Each cut has the values of its time."""
    with site(options, "compacted") as place:
        store, cluster = directory(place.folder / "store").but(place.key), place.cluster()
        eager = ["segment.bytes=16384", "segment.ms=200", "min.cleanable.dirty.ratio=0.01", "delete.retention.ms=100"]
        create(cluster, "table", "cleanup.policy=compact", *eager)
        cluster.back_up(store, "backup.interval.ms=100 backup.seal.bytes=30000 backup.seal.ms=1500 retention.check.interval.ms=100")
        ledger, states = Ledger(cluster), {}
        for turn in range(8):
            for _ in range(5):
                for key in range(turn * 10, KEYS):
                    # Ten more keys in each turn are deleted for good.
                    is_deleted = key < turn * 10 + 10 or random.random() < 0.1
                    ledger.send("table", key % PARTITIONS, None if is_deleted else random.randbytes(200), b"%d" % key)
                ledger.flush()
            states[f"turn-{turn}"] = latest(ledger.stored["table"])
            cluster.pin(f"turn-{turn}")
        written = len(ledger.stored["table"])
        cluster.wait("compaction has removed the first tombstones", lambda: all(it.key != b"0" for it in read(cluster, "table").values()))
        expect("whether anything is sealed", any(store.path.glob("*/indexes/*/*/*")), True)
        cluster.pin("last")
        states["last"] = states["turn-7"]
        place.tools.command(f"backup expire --keep 1ms {store.options} {NOW}")
        for pin, values in states.items():
            cluster.command(f"{RESTORE} --pin {pin} --topic table --as {pin} {NOW}")
            records = read(cluster, pin)
            expect(f"the values at {pin}", latest(records), values)
            same(f"the offsets at {pin}", records, {at: ledger.stored["table"][at] for at in records})
        cluster.await_sound()
        place.verify(store)
        kept = place.tools.command(f"backup dump {store.options} --topic table --pin last --format %o\\n")
        return [Figure("records written to the compacted topic", written), Figure("records in its last cut", len(kept.split()))]
