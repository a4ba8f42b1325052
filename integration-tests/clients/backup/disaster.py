"""A secured cluster with default settings loses all its disks under load, and another is restored from MinIO alone."""

import argparse
import time

from applications import GROUPS, ROLES, Application, await_exact, await_progress
from clusters import NOW, RESTORE, Cluster, Site, site
from records import ABORTS_ONE_IN, Ledger, Transfers, create, read
from testkit.checks import Failure, expect
from testkit.report import Figure
from testkit.seawall import crash

CLIENTS = {"librdkafka": ROLES, "franz-go": ["pipeline"]}
PASSWORD = "the-password-of-shop"
BEHIND_GOAL = 10
# Just before the next cut is complete, so that as much as possible is lost.
KILL_AT_RPO = 4.6
SETTINGS = ["user list", "acl list", "quota list", "config list --topic accounts"]


def prepare(place: Site, cluster: Cluster) -> None:
    (place.folder / "password").write_text(PASSWORD)
    cluster.command(f"user set shop --new-password-file {place.folder / 'password'}")
    cluster.command("acl allow shop all --topic * --group * --transactional-id *")
    cluster.command("acl deny shop write --topic archive")
    cluster.command("quota set --for-user shop producer_byte_rate=50000000")
    create(cluster, "accounts", "retention.ms=-1", "segment.bytes=65536")
    for topic in ("archive", "in", *(f"{client}.{side}" for client in CLIENTS for side in ("left", "right"))):
        create(cluster, topic)
    cluster.log_in("shop", PASSWORD)


def await_old_cut(cluster: Cluster, transfers: Transfers) -> tuple[int, float]:
    """Waits until a cut under full load is almost due to be replaced. Returns its number, and the earliest time at which the RPO says it was taken."""
    began = time.monotonic()
    seen: list[tuple[int, float]] = []

    def is_there() -> bool:
        asked_at, status = time.monotonic(), cluster.status()
        if status["complete_cut"]:
            seen.append((status["complete_cut"]["number"], asked_at - status["rpo_seconds"]))
        # A cut that is written now can have been taken before.
        return bool(seen) and seen[-1][1] > began and bool(transfers.committed)

    cluster.wait("a cut is complete", is_there)
    cluster.await_sound(BEHIND_GOAL)
    time.sleep(max(0, seen[-1][1] + KILL_AT_RPO - time.monotonic()))
    return seen[-1]


def start_applications(options: argparse.Namespace, cluster: Cluster, first: int = 0) -> list[Application]:
    """The first has all roles, and the second is a pipeline with the other transaction version and group protocol."""
    return [Application(options, cluster, client, cluster.bootstrap, "in", roles, first) for client, roles in CLIENTS.items()]


def restored_progress(cluster: Cluster, before: Application, role: str, cut_at: float) -> set[int]:
    """Checks and returns the numbers below the restored offsets of a group."""
    source, committed = read(cluster, "in"), cluster.offsets(f"{before.client}.{role}", "in")
    done = {int(record.value or b"") for (partition, offset), record in source.items() if offset < committed.get(partition, 0)}
    expect(f"numbers that the restored {role} would skip", done - set(before.numbers[role]), set())
    # It commits after each poll, so before it reports the numbers of a later one.
    last_at = max((at for at in before.times[role] if at < cut_at), default=0)
    early = {number for number, at in zip(before.numbers[role], before.times[role]) if at < last_at - 1.5}
    expect(f"numbers that the {role} had committed well before the cut, and would read again", early - done, set())
    expect(f"whether the {role} had read anything", bool(done), True)
    return done


def resume(options: argparse.Namespace, cluster: Cluster, before: Application, cut_at: float) -> None:
    """The groups go on where they were, and the pipelines copy each number once."""
    done = {role: restored_progress(cluster, before, role, cut_at) for role in GROUPS}
    applications = start_applications(options, cluster, first=1_000_000)
    after = applications[0]
    try:
        await_progress(applications, options.patience)
        after.stop_producing(options.patience)
        numbers = set(await_exact(cluster, "in", list(CLIENTS), options.patience))
        cluster.wait("the groups have read the rest", lambda: all(set(after.numbers[role]) >= numbers - done[role] for role in GROUPS))
        for role in GROUPS:
            expect(f"numbers that the {role} has read again", set(after.numbers[role]) & done[role], set())
    finally:
        for application in applications:
            application.kill()


def run(options: argparse.Namespace) -> list[Figure]:
    with site(options, "disaster") as place:
        store, old = place.bucket("disaster"), place.cluster("--secure")
        prepare(place, old)
        old.back_up(store, settings="")
        applications = start_applications(options, old)
        for application in applications:
            place.cleanup.callback(application.kill)
        transfers = Transfers(old, "accounts")
        await_progress(applications, options.patience)
        # A group reports what it has read before it commits that.
        old.wait("the groups have committed", lambda: all(old.offsets(f"{applications[0].client}.{role}", "in") for role in GROUPS))
        settings, pids = [old.command(line) for line in SETTINGS], old.pids()
        cut, cut_at = await_old_cut(old, transfers)
        expect("the failure of the transfers", transfers.failure, None)
        killed_at, transfers.is_over = crash(pids), True
        for application in applications:
            application.kill()
        old.destroy()

        new = place.cluster("--secure --brokers 4 --dcs 2")
        new.add_store(store)
        plan = new.view(RESTORE)
        expect("whether the plan is whole and exact", (plan["whole"], plan["exact"]), (True, True))
        if plan["cut"]["number"] < cut:
            raise Failure(f"cut {cut} was shown as complete, but the plan takes {plan['cut']}")
        began = time.monotonic()
        new.command(f"{RESTORE} {NOW}")
        took = time.monotonic() - began
        expect("users, ACLs, quotas and configs", [new.command(line) for line in SETTINGS], settings)
        new.log_in("shop", PASSWORD)
        last = transfers.check(read(new, "accounts"))
        lost = [at for number, at in dict(transfers.committed).items() if number > last]
        expect("transfers that were acknowledged before the cut, and are lost", [at for at in lost if at < cut_at - 0.5], [])
        resume(options, new, applications[0], cut_at)
        forbidden = Ledger(new, {"enable.idempotence": False})
        forbidden.send("archive", 0, b"forbidden")
        forbidden.producer.flush(options.patience)
        expect("the answer to a denied write", [error.name() for error in forbidden.errors], ["TOPIC_AUTHORIZATION_FAILED"])
        # The same transactional id goes on, and its commits can be read, so no transaction hangs.
        more = Transfers(new, "accounts")
        new.wait("new transfers", lambda: len(more.committed) >= 3)
        more.finish()
        count = last - last // ABORTS_ONE_IN + len(more.committed)
        new.wait(f"{count} transfers can be read", lambda: len(read(new, "accounts")) == 2 * count)
        new.await_sound(None, "backup-not-started")
        new.back_up(store)
        new.await_sound()
        place.verify(store)
        return [
            Figure("the restored cluster is behind by, s", killed_at - min(lost, default=killed_at), BEHIND_GOAL),
            Figure("transfers that it has", last - last // ABORTS_ONE_IN),
            Figure("the restore takes, s", took),
        ]
