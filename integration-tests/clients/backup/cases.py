"""Runs each case on clusters of its own, checks every outcome, and prints its figures.

The exit code is 1 if an outcome is wrong, and 3 if only a goal for a figure is missed."""

import argparse
import sys

import costs
import damage
import disaster
import faults
import flips
import linked
import refusals
import undoing
import upkeep
from testkit.report import Event, parse, run_all
from testkit.stores import minio

CHECKS: dict[str, Event] = {
    "disaster": disaster.run,
    "mistakes": undoing.run,
    "oddities": undoing.oddities,
    "refusals": refusals.run,
    "renamed": faults.renamed,
    "outage": faults.outage,
    "full-disk": faults.full_disk,
    "offline": faults.offline,
    "clone": faults.clone,
    "linked": linked.run,
    "locked": upkeep.locked,
    "compacted": upkeep.compacted,
    "damage": damage.run,
    "flips": flips.run,
}
BENCHMARKS: dict[str, Event] = {"speed": costs.speed, "producers": costs.producers, "latency": costs.latency, "partitions": costs.partitions}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", required=True, help="the folder in which `run` has installed the clients")
    parser.add_argument("--megabytes", type=int, default=10_000, help="what `speed` restores; it needs three times as much disk, and the store")
    parser.add_argument("--partitions", type=int, default=10_000, help="how many `partitions` writes to")
    parser.add_argument("--rounds", type=int, default=3, help="how often `producers` and `latency` measure with and without a backup")
    stores = "the store of `speed` and `producers`: minio, or a folder that is not on the brokers' disk (default: %(default)s)"
    parser.add_argument("--store", default="/dev/shm", help=stores)
    parser.add_argument("--patience", type=float, default=60, help="seconds to wait for anything")
    parser.add_argument("--logs", metavar="FOLDER", help="keep the logs of nodes and applications there")
    parser.add_argument("--verbose", action="store_true", help="print each command with its output")
    parser.add_argument("--debug", action="store_true", help="applications log what their clients do")
    return parse(parser, CHECKS | BENCHMARKS, f"by default all but the benchmarks {', '.join(BENCHMARKS)}")


def main() -> int:
    options = arguments()
    with minio() as options.minio:
        return run_all(CHECKS | BENCHMARKS, options.events or CHECKS, options)


if __name__ == "__main__":
    sys.exit(main())
