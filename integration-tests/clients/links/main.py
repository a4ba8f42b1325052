"""Runs each event on clusters of its own, checks every outcome, and prints its figures.

The exit code is 1 if an outcome is wrong, and 3 if only a goal for a figure is missed."""

import argparse
import sys

import abort
import benchmark
import failover
import former_owner
import from_kafka
import little_memory
import many_groups
import scale
import streams_state
import switchover
import wan
from testkit.report import Event, parse, run_all

EVENTS: dict[str, Event] = {
    "switchover": switchover.run,
    "failover": failover.run,
    "follow": failover.follow,
    "many-groups": many_groups.run,
    "abort": abort.run,
    "streams-state": streams_state.run,
    "former-owner": former_owner.run,
    "scale": scale.run,
    "rewinds": scale.rewinds,
    "from-kafka": from_kafka.run,
    "wan": wan.run,
    "benchmark": benchmark.run,
}
NEED_ROOT: dict[str, Event] = {"little-memory": little_memory.run}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", required=True, help="the folder in which `run` has installed the clients")
    parser.add_argument("--runs", type=int, default=20, help="how often `failover` loses a region")
    parser.add_argument("--rate", type=int, default=1_000, help="records of 10 KB that `scale` writes each second")
    parser.add_argument("--patience", type=float, default=90, help="seconds that the applications may pause")
    parser.add_argument("--logs", metavar="FOLDER", help="keep the logs of nodes and applications there")
    parser.add_argument("--debug", action="store_true", help="clients log what they do")
    return parse(parser, EVENTS | NEED_ROOT, "by default all but little-memory, which needs root")


def main() -> int:
    options = arguments()
    return run_all(EVENTS | NEED_ROOT, options.events or EVENTS, options)


if __name__ == "__main__":
    sys.exit(main())
