"""Runs each event on clusters of its own, checks every outcome, and prints its figures.

The exit code is 1 if an outcome is wrong, and 3 if only a goal for a figure is missed."""

import argparse
import signal
import sys
import time
from collections.abc import Callable

import benchmark
import failover
import from_kafka
import scale
import switchover
import wan
from regions import Failure, Figure

EVENTS: dict[str, Callable[[argparse.Namespace], list[Figure]]] = {
    "switchover": switchover.run,
    "failover": failover.run,
    "follow": failover.follow,
    "scale": scale.run,
    "rewinds": scale.rewinds,
    "from-kafka": from_kafka.run,
    "wan": wan.run,
    "benchmark": benchmark.run,
}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("events", nargs="*", metavar="EVENT", help=f"{', '.join(EVENTS)}; by default all")
    parser.add_argument("--program", required=True)
    parser.add_argument("--clients", required=True, help="the folder in which `run` has installed the clients")
    parser.add_argument("--runs", type=int, default=20, help="how often `failover` loses a region")
    parser.add_argument("--outcomes-only", action="store_true", help="missed goals for figures do not change the exit code")
    parser.add_argument("--patience", type=float, default=90, help="seconds that the applications may pause")
    parser.add_argument("--logs", metavar="FOLDER", help="keep the logs of nodes and applications there")
    parser.add_argument("--debug", action="store_true", help="clients log what they do")
    options = parser.parse_args()
    for unknown in set(options.events) - set(EVENTS):
        parser.error(f"there is no event {unknown}; the events are: {', '.join(EVENTS)}")
    return options


def main() -> int:
    options = arguments()
    # The nodes are processes of their own, and have to be stopped on the way out.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    rows, has_failed, has_missed = [], False, False
    for name in options.events or EVENTS:
        began = time.monotonic()
        try:
            figures = EVENTS[name](options)
        except Failure as failure:
            print(f"{name}: FAILED: {failure}", flush=True)
            has_failed = True
            continue
        print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)
        for figure in figures:
            has_missed |= figure.is_missed
            goal = "" if figure.goal is None else f"{figure.goal:g}"
            rows.append(f"{name:12} {figure.what:64} {figure.value:9.2f} {goal:>6}{'  missed' if figure.is_missed else ''}")
    print(f"\n{'EVENT':12} {'FIGURE':64} {'VALUE':>9} {'GOAL':>6}", *rows, sep="\n")
    return 1 if has_failed else 3 if has_missed and not options.outcomes_only else 0


if __name__ == "__main__":
    sys.exit(main())
