"""Runs of one event on a new cluster: `trial.py EVENT FIRST OPTIONS`, with the number of the first run, and the options in JSON.
It needs namespaces of its own. The runs share the cluster and the applications, and end with the first whose outcome is wrong.

For each run it prints a line of JSON with each figure and its goal, or says on stderr why the outcome is wrong."""

import argparse
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from applications import COORDINATED, PARTITIONS, TOPICS, Applications
from events import ALL_CLIENTS, EVENTS, Event, cut_link, cut_link_one_way
from growth import grow
from replaced import replaced_leader
from silence import silence
from testkit.checks import Failure, wait_for
from testkit.cluster import coordinating_partition
from testkit.network import Network
from testkit.sites import Node, Sites

# Partitions that make one site the one with more leaders.
BALLAST = 12
NO_LEADER = -1


def choose_victim(cluster: Sites, event: Event, number: int) -> Node:
    """A broker. Even runs take one beside the active controller, and odd runs one in another data centre."""
    if event.needs_small_disk:
        return cluster.brokers[0]
    active = cluster.active_controller()
    return min(cluster.brokers, key=lambda broker: ((broker.dc == active.dc) == bool(number % 2), broker.rack != active.rack))


def make_worst_case(cluster: Sites, event: Event, victim: Node) -> None:
    """Undoes the elections of earlier runs, and makes the victim the coordinator of all applications."""
    partitions = cluster.partitions()
    for topic, number in {(topic, coordinating_partition(name, len(partitions[topic]))) for topic, name in COORDINATED}:
        replicas = [cluster.brokers[id - 1] for id in partitions[topic][number].replicas]
        if replicas[0] is not victim:
            replicas.remove(victim if victim in replicas else next(broker for broker in replicas if broker.dc == victim.dc))
            cluster.command(f"partition move {topic}/{number} --to {','.join(str(broker.id) for broker in [victim, *replicas])} --wait")
    if event.fault in (cut_link, cut_link_one_way):
        # The controllers give up the site with fewer leaders, and that has to be the victim's.
        cluster.command(f"topic create ballast --partitions {BALLAST} --if-not-exists")
        cluster.command(f"config set --topic ballast leader.locality=eu/dc{3 - victim.dc}")

    def is_arranged() -> bool:
        if cluster.attempt("partition elect").returncode:
            return False
        now = cluster.partitions()
        return all(now[topic][coordinating_partition(name, len(now[topic]))].leader == victim.id for topic, name in COORDINATED)

    wait_for("the preferred replicas lead", 60, is_arranged)


def end_hold(cluster: Sites) -> None:
    """Restarts the brokers that have given way, so that they are taken back without a wait."""
    leaders: set[int] = set()

    def has_all_leaders() -> bool:
        # A broker whose connection to a leader has just broken names none for a moment.
        leaders.clear()
        leaders.update(partition.leader for partitions in cluster.partitions().values() for partition in partitions.values())
        return NO_LEADER not in leaders

    wait_for("every partition has a leader", 60, has_all_leaders)
    cluster.restart([broker for broker in cluster.brokers if broker.id not in leaders])


def summary(cluster: Sites) -> tuple[bool, str]:
    health = cluster.attempt("cluster health")
    return health.returncode == 0, (health.stdout + health.stderr).strip()


def try_event(cluster: Sites, applications: Applications, event: Event, number: int, options: argparse.Namespace) -> dict[str, float]:
    victim = choose_victim(cluster, event, number)
    make_worst_case(cluster, event, victim)
    applications.await_progress(options.patience)
    began = time.monotonic()
    with event.fault(cluster, victim):
        began = event.operate(cluster, victim) or began
        time.sleep(max(0, began + event.least_seconds - time.monotonic()))
        applications.await_steady(options.patience)
        pauses = applications.pauses(began)
        is_healthy, findings = summary(cluster)
        if options.verbose:
            print(findings, file=sys.stderr)
        if is_healthy:
            raise Failure(f"health does not show the failure: {findings}")
    if not options.no_return:
        # The first run shows that the wait ends by itself.
        if event.is_held and number > 0:
            end_hold(cluster)
        wait_for("the cluster is healthy again", 120, lambda: summary(cluster)[0], pause=0.2)
    applications.verify(str(Path(options.wan).with_name("seawall-check")), options.patience)
    return pauses


def runs(cluster: Sites, name: str, first: int, options: argparse.Namespace) -> Iterator[dict[str, tuple[float, float]]]:
    if name == "grow":
        yield grow(cluster, options.quiet_seconds)
        return
    if name == "replaced-leader":
        yield replaced_leader(cluster)
        return
    for topic in TOPICS:
        cluster.command(f"topic create {topic} --partitions {PARTITIONS}")
    event = EVENTS[name]
    if name == ALL_CLIENTS:
        yield silence(cluster, choose_victim(cluster, event, first), options)
        return
    applications = Applications(cluster, options.copier, event.is_silent and not options.default_clients, options.debug)
    applications.await_progress(60)
    for number in range(first, first + 1 if options.no_return else options.runs):
        yield {what: (pause, event.goal_seconds) for what, pause in try_event(cluster, applications, event, number, options).items()}


def main(name: str, first: int, options: argparse.Namespace) -> int:
    event = EVENTS.get(name)
    small_disk = 1 if event and event.needs_small_disk else None
    cluster = Sites(options.program, Network(options.wan), event.layout if event else "3dc-small", small_disk)
    has_passed = False
    try:
        for figures in runs(cluster, name, first, options):
            print(json.dumps(figures), flush=True)
        has_passed = True
    except Failure as failure:
        print(failure, summary(cluster)[1], f"The logs are in {cluster.folder}", sep="\n", file=sys.stderr, flush=True)
    finally:
        cluster.remove(keep_logs=not has_passed or options.verbose)
    return 0 if has_passed else 1


if __name__ == "__main__":
    # Ends at once: clients whose cluster is gone would wait for it while they close.
    os._exit(main(sys.argv[1], int(sys.argv[2]), argparse.Namespace(**json.loads(sys.argv[3]))))
