"""Repeats each event on a cluster of its own, checks every outcome, and prints the longest pauses of the applications.

The exit code is 1 if an outcome is wrong, 3 if only a goal for a figure is missed, and 4 if this machine permits no namespaces."""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from events import ALL_CLIENTS, EVENTS
from testkit.report import parse

# Nothing in a trial reaches the machine's network, and none of its processes or mounts outlives it.
ISOLATED = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--fork", "--kill-child"]

Figures = dict[str, tuple[float, float]]  # Each figure with its goal.


def arguments() -> argparse.Namespace:
    names = [*EVENTS, "grow", "replaced-leader"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--wan", required=True, help="the program seawall-network, with seawall-check beside it")
    parser.add_argument("--copier", help="the program seawall-copier; by default the one beside seawall-network")
    parser.add_argument("--probes", help=f"the folder with the programs in Java and Go that {ALL_CLIENTS} needs")
    parser.add_argument("--runs", type=int, default=10, help="runs of each event")
    parser.add_argument("--default-clients", action="store_true", help="clients keep their default settings in all events")
    parser.add_argument("--no-return", action="store_true", help="do not wait for health, and start a new cluster for each run")
    parser.add_argument("--patience", type=float, default=90, help="seconds that the applications may pause")
    parser.add_argument("--quiet-seconds", type=float, default=600, help="how long nothing may move at the end of grow")
    parser.add_argument("--verbose", action="store_true", help="print what health says during the failure, and keep the logs")
    parser.add_argument("--debug", metavar="CONTEXTS", help="librdkafka's debug contexts for the transactional producer, such as eos,broker")
    options = parse(parser, names, f"by default all but {ALL_CLIENTS}")
    options.events = options.events or [name for name in names if name != ALL_CLIENTS]
    options.copier = options.copier or str(Path(options.wan).with_name("seawall-copier"))
    return options


def trial(name: str, first: int, options: argparse.Namespace) -> Iterator[Figures | None]:
    """The runs on one cluster: the figures of each, or None if its outcome is wrong."""
    command = [*ISOLATED, sys.executable, str(Path(__file__).with_name("trial.py")), name, str(first), json.dumps(vars(options))]
    # Nodes would read these variables as settings.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SEAWALL_")}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as process:
        for line in process.stdout or []:
            yield {what: (value, goal) for what, (value, goal) in json.loads(line).items()}
    if process.returncode:
        yield None


def repeat(name: str, options: argparse.Namespace) -> list[Figures | None]:
    """All runs of an event. After a wrong outcome, the rest get a new cluster."""
    runs: list[Figures | None] = []
    began = time.monotonic()
    while len(runs) < (options.runs if name in EVENTS else 1):
        for figures in trial(name, len(runs), options):
            runs.append(figures)
            outcome = ", ".join(f"{what} {value:.2f}" for what, (value, _) in figures.items()) if figures else "FAILED"
            print(f"{name}, run {len(runs)}, after {time.monotonic() - began:.0f} s: {outcome}", flush=True)
    return runs


def main() -> int:
    options = arguments()
    if subprocess.run([*ISOLATED, "iptables-legacy", "-A", "FORWARD", "-j", "NFQUEUE"], check=False).returncode:
        print("This needs root, network namespaces and iptables-legacy.")
        return 4
    rows, has_failed, has_missed = [], False, False
    for name in options.events:
        runs = repeat(name, options)
        passed = [figures for figures in runs if figures]
        has_failed |= len(passed) < len(runs)
        for what in passed[0] if passed else []:
            worst, goal = max(figures[what] for figures in passed)
            has_missed |= worst > goal
            rows.append(f"{name:24} {what:38} {worst:6.2f} {goal:5} {len(passed):5}{'  missed' if worst > goal else ''}")
    print(f"\n{'EVENT':24} {'PAUSE IN SECONDS, OR RATIO':38} {'WORST':>6} {'GOAL':>5} {'RUNS':>5}", *rows, sep="\n")
    return 1 if has_failed else 3 if has_missed and not options.outcomes_only else 0


if __name__ == "__main__":
    sys.exit(main())
