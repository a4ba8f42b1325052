"""Compares the CPU time that two programs take for two idle, linked clusters with a backup, thread by thread.

Every partition has a record, which the mirror and the backup have too. The exit code is 3 if the goal is missed."""

import argparse
import sys
import time
from collections import defaultdict
from contextlib import suppress

from clusters import Linked
from confluent_kafka import KafkaError, Producer
from testkit.checks import Failure, wait_for
from testkit.report import scratch
from testkit.usage import cpu_seconds, threads

GOAL = 0.25
# The first write to a partition creates its files, and six brokers share one disk here.
FIRST_WRITES_AT_ONCE = 500
PATIENCE = 600
LINK_RPO_MAX, BACKUP_RPO_MAX = 3, 30
# Seconds of CPU time, by region, role and name of the thread.
Times = dict[str, float]


def fill(east: Linked, topics: int, partitions: int) -> None:
    names = [f"idle-{number}" for number in range(topics)]
    for name in names:
        east.command(f"topic create {name} --partitions {partitions // topics} --timeout 100s")
    producer = Producer({**east.client, "message.timeout.ms": PATIENCE * 1000})
    places = [(name, partition) for name in names for partition in range(partitions // topics)]
    outcomes: list[KafkaError | None] = []
    for first in range(0, len(places), FIRST_WRITES_AT_ONCE):
        for name, partition in places[first : first + FIRST_WRITES_AT_ONCE]:
            producer.produce(name, "x", partition=partition, on_delivery=lambda error, _: outcomes.append(error))
        producer.flush(PATIENCE)
    if (written := sum(error is None for error in outcomes)) < len(places):
        raise Failure(f"only {written} of {len(places)} partitions have taken a record")


def is_protected(east: Linked, topics: int, since: float) -> bool:
    """Whether the mirror and the backup have recent cuts with all topics, from after `since`."""
    passed = time.monotonic() - since
    link, backup = east.mirror.link(), east.view("backup status --timeout 100s")
    ages = [(link.get("rpo_seconds"), LINK_RPO_MAX), (backup["rpo_seconds"], BACKUP_RPO_MAX)]
    is_complete = sum(topic["complete"] for topic in link.get("topics", [])) == topics
    return is_complete and all(age is not None and age < min(most, passed) for age, most in ages)


def thread_seconds(nodes: dict[int, str]) -> dict[tuple[str, str], float]:
    found = {}
    for pid, node in nodes.items():
        for thread in threads([pid]):
            with suppress(FileNotFoundError, ProcessLookupError):  # It has just ended.
                name = (thread / "comm").read_text().strip().rstrip("-0123456789")
                found[f"{node}: {name}", thread.name] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return found


def watch(east: Linked, seconds: float) -> Times:
    nodes = {pid: f"{side.region} {role}" for side in (east, east.mirror) for role in ("controller", "broker") for pid in side.pids(role)}
    print(f"measuring the processes {','.join(map(str, nodes))}", flush=True)
    before, total = thread_seconds(nodes), cpu_seconds(nodes)
    time.sleep(seconds)
    times: Times = defaultdict(float)
    for thread, used in thread_seconds(nodes).items():
        times[thread[0]] += used - before.get(thread, 0)
    # This includes threads that have ended meanwhile.
    times["all"] = cpu_seconds(nodes) - total
    return times


def measure(program: str, options: argparse.Namespace) -> Times:
    with scratch("idle") as folder, Linked(program, folder, logs=options.logs) as east:
        began = time.monotonic()
        fill(east, options.topics, options.partitions)
        written = time.monotonic()
        print(f"{program}: every partition has a record after {written - began:.0f} s", flush=True)
        east.command("backup start --store near --plaintext")
        wait_for("the mirror and the backup have caught up", PATIENCE, lambda: is_protected(east, options.topics, written), 2)
        time.sleep(options.settle)
        times = watch(east, options.seconds)
        if not is_protected(east, options.topics, written):
            raise Failure("the link or the backup has fallen behind")
        return times


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baseline", help="the program to compare with")
    parser.add_argument("program")
    parser.add_argument("--partitions", type=int, default=10_000, help="in all topics together")
    parser.add_argument("--topics", type=int, default=10)
    parser.add_argument("--settle", type=float, default=70, help="seconds for the work that the writes have left")
    parser.add_argument("--seconds", type=float, default=60, help="how long each program is measured")
    parser.add_argument("--logs", metavar="FOLDER", help="keep the logs of the nodes there")
    options = parser.parse_args()
    old, new = measure(options.baseline, options), measure(options.program, options)
    print(f"\n{f'MS OF CPU TIME IN {options.seconds:g} S':40} {'BASELINE':>9} {'PROGRAM':>9}")
    for name in sorted({*old, *new}, key=lambda name: -max(old[name], new[name])):
        if max(old[name], new[name]) >= 0.001:
            print(f"{name:40} {old[name] * 1000:9.0f} {new[name] * 1000:9.0f}")
    ratio = new["all"] / old["all"]
    print(f"\nratio {ratio:.3f}, goal {GOAL}{': missed' if ratio > GOAL else ''}")
    return 3 if ratio > GOAL else 0


if __name__ == "__main__":
    sys.exit(main())
