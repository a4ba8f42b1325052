"""One run of one event on a new cluster: `trial.py EVENT NUMBER OPTIONS`, with the options in JSON. It needs namespaces of its own.

It prints each figure with its goal, in JSON, or says on stderr why the outcome is wrong."""

import argparse
import json
import os
import sys
import time

from applications import PARTITIONS, Applications
from cluster import Cluster, Node
from events import EVENTS, Event
from growth import grow
from network import Failure, Network, wait_for

# A failure that is not clean takes this long to show.
OBSERVED_SECONDS = 4


def choose_victim(cluster: Cluster, event: Event, number: int) -> Node:
    """A broker. Even runs take one beside the active controller, and odd runs one in another data centre."""
    if event.needs_small_disk:
        return cluster.brokers[0]
    active = cluster.active_controller()
    return min(cluster.brokers, key=lambda broker: ((broker.dc == active.dc) == bool(number % 2), broker.rack != active.rack))


def summary(cluster: Cluster) -> tuple[bool, str]:
    health = cluster.attempt("cluster health")
    return health.returncode == 0, (health.stdout + health.stderr).strip()


def try_event(cluster: Cluster, event: Event, number: int, options: argparse.Namespace) -> dict[str, float]:
    for topic in ("orders", "copies"):
        cluster.command(f"topic create {topic} --partitions {PARTITIONS}")
    victim = choose_victim(cluster, event, number)
    applications = Applications(cluster.bootstrap(), victim.id, event.is_silent and not options.default_clients, options.debug)
    applications.await_steady(60)
    began = time.monotonic()
    with event.fault(cluster, victim):
        began = event.operate(cluster, victim) or began
        time.sleep(OBSERVED_SECONDS)
        applications.await_steady(options.patience)
        pauses = applications.pauses(began)
        is_healthy, findings = summary(cluster)
        if options.verbose:
            print(findings, file=sys.stderr)
        if is_healthy:
            raise Failure(f"health does not show the failure: {findings}")
    if not options.no_return:
        wait_for("the cluster is healthy again", 120, lambda: summary(cluster)[0], pause=0.5)
        applications.await_steady(options.patience)
    applications.verify()
    return pauses


def main(name: str, number: int, options: argparse.Namespace) -> int:
    event = EVENTS.get(name)
    small_disk = 1 if event and event.needs_small_disk else None
    cluster = Cluster(options.program, Network(options.wan), event.layout if event else "3dc-small", small_disk)
    figures = None
    try:
        if event:
            figures = {what: (pause, event.goal_seconds) for what, pause in try_event(cluster, event, number, options).items()}
        else:
            figures = grow(cluster, options.quiet_seconds)
        print(json.dumps(figures), flush=True)
    except Failure as failure:
        print(failure, summary(cluster)[1], f"The logs are in {cluster.folder}", sep="\n", file=sys.stderr, flush=True)
    finally:
        cluster.remove(keep_logs=figures is None or options.verbose)
    return 0 if figures else 1


if __name__ == "__main__":
    # Ends at once: clients whose cluster is gone would wait for it while they close.
    os._exit(main(sys.argv[1], int(sys.argv[2]), argparse.Namespace(**json.loads(sys.argv[3]))))
