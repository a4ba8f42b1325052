"""Kills the region that owns the link, and fails over.

`run` does that again and again under exactly-once pipelines, which are started anew in the other region. Each input number is copied to
two topics, so a transaction that is torn, or an offset that does not match the output, leaves a number missing or doubled in the end.
`follow` does it once, and shows what applications do that keep running."""

import argparse
import json
import random
import time
from collections import Counter

from applications import CLIENTS, ROLES, Application, all_clients, await_exact, await_progress, committed, create_topics
from regions import Regions, other, started
from testkit.checks import Failure, expect_once, output
from testkit.cluster import Cluster
from testkit.report import Figure
from testkit.seawall import LINK, crash

PIPELINES = ["librdkafka", "streams", "franz-go"]
TOPICS = ["in", "streams.counts", *(f"{client}.{side}" for client in PIPELINES for side in ("left", "right"))]
FAILOVER_GOAL = 5
# The exit code of a failover that has opened before all partitions were rewound.
PARTIAL = 8


def fail_over(regions: Regions, to: str, may_be_partial: bool = False) -> float:
    began = time.monotonic()
    done = regions[to].attempt(f"link failover {LINK} --yes --output json")
    report = json.loads(done.stdout if may_be_partial and done.returncode == PARTIAL else output(done))
    took = time.monotonic() - began
    if not report["atomic"]:
        raise Failure(f"the failover does not keep transactions whole: {report}")
    facts = ", ".join(f"{key} {report[key]}" for key in ["rpo_seconds", "lost_records", "rewound_records", "aborted_transactions"])
    print(f"failover to {to} took {took:.1f} s: {facts}", flush=True)
    return took


def check(options: argparse.Namespace, cluster: Cluster) -> int:
    """Returns how many numbers there are."""
    numbers = await_exact(cluster, "in", PIPELINES, options.patience)
    records = committed(cluster, ["in", "streams.counts"])
    counted, expected = dict(records["streams.counts"]), dict(Counter(key for key, _ in records["in"]))
    if counted != expected:
        raise Failure(f"Streams has counted {counted}, and there are {expected}")
    return len(numbers)


def run(options: argparse.Namespace) -> list[Figure]:
    applications: list[Application] = []
    owner, times = "east", []
    with started(options) as regions:

        def start(client: str, role: str, first: int = 0) -> None:
            applications.append(Application(options, regions["east"], client, regions[owner].bootstrap, "in", [role], first))

        try:
            create_topics(regions, owner, TOPICS)
            for client in PIPELINES:
                start(client, "pipeline")
            for number in range(1, options.runs + 1):
                start("franz-go", "producer", number * 1_000_000)
                await_progress(applications, options.patience)
                # With the changelog of Streams.
                regions[other(owner)].await_mirror(len(TOPICS) + 1)
                time.sleep(random.uniform(1, 3))
                crash(regions[owner].pids())
                while applications:
                    applications.pop().kill()
                owner = other(owner)
                times.append(fail_over(regions, owner))
                for client in PIPELINES:
                    start(client, "pipeline")
                regions[owner].dev(f"start --region {other(owner)}")
                regions[other(owner)].resync()
                print(f"run {number}: each of {check(options, regions[owner])} numbers counts once", flush=True)
        finally:
            for application in applications:
                application.kill()
    return [Figure(f"longest of {len(times)} failovers, s", max(times), FAILOVER_GOAL)]


def check_follower(options: argparse.Namespace, cluster: Cluster, application: Application, since: float) -> None:
    """Producers and groups have to go on. What is acknowledged after the failover is stored once, and no group skips a number."""
    client = application.client
    application.stop_producing(options.patience)
    stored = [number for _, number in committed(cluster, [f"{client}.in"])[f"{client}.in"]]
    acknowledged = [number for at, number in zip(application.times["producer"], application.numbers["producer"]) if at > since]
    expect_once(f"{client}.in", stored, [*stored, *acknowledged])
    if set(stored) >= set(application.numbers["producer"]):
        raise Failure(f"the failover has lost nothing of {client}, so there was no gap in its sequence numbers")
    application.await_read(stored, options.patience)


def follow(options: argparse.Namespace) -> list[Figure]:
    figures = []
    with started(options) as regions, all_clients(options, regions, knows_both=True) as applications:
        regions["west"].await_mirror(3 * len(CLIENTS))
        # So that producers have acknowledgements, and consumers records, that the mirror lacks.
        regions["east"].dev("wan --cut")
        time.sleep(1)
        crash(regions["east"].pids())
        killed = time.monotonic()
        fail_over(regions, "west")
        opened = time.monotonic()
        waiting = [(one, role) for one in applications for role in ROLES]
        while waiting and time.monotonic() < opened + options.patience:
            time.sleep(0.2)
            waiting = [(one, role) for one, role in waiting if role not in one.ends and not one.has_progressed(role, opened)]
        for one in applications:
            for role in ROLES:
                outcome = one.ends.get(role, "still waits" if (one, role) in waiting else "goes on")
                print(f"{one.client} {role}: {outcome}; errors: {list(dict.fromkeys(one.errors[role]))[:3]}", flush=True)
                if outcome == "goes on":
                    figures.append(Figure(f"pause of {one.client} {role}, s", one.longest_pause(role, killed)))
        for one in applications:
            check_follower(options, regions["west"], one, opened)
    return figures
