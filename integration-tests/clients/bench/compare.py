"""Compares Apache Kafka and Seawall on this machine, with the same clients. One system runs at a time, and they take turns."""

import argparse
import json
import os
import pathlib
import platform
import signal
import statistics
import sys
import tempfile
import time

from loads import PARTS, warm_up
from testkit.apache import KAFKA_VERSION, Kafka, fetch_kafka
from testkit.seawall import Dev

TARGET = pathlib.Path(__file__).resolve().parents[3] / "target"
# Wanted ratios of Seawall to Kafka.
GOALS = {
    "write 1 KiB, MB/s": "2",
    "write 1 KiB, CPU-s/GB": "0.35",
    "write 100 B, million/s": "1.5",
    "write 100 B, CPU-s/GB": "0.25",
    "latency p99, ms": "0.2",
    "read, MB/s": "1.3",
    "transactions/s": "1",
    "transaction p99, ms": "1",
    "leader killed, pause in s": "(1 s)",
    "memory of all nodes, MB": "0.2",
    "latency p99 beside a client above its quota, ratio": "(1.5)",
    "write with ACLs, ratio": "(0.97)",
}
SYSTEMS = ["kafka", "seawall-os", "seawall-sync"]
# More than this share of the machine for other programs makes figures doubtful.
OTHERS_MAX = 0.1


def parse():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true", help="5 turns of 8 s for each load, about half an hour; otherwise 1 turn of 2 s, about 3 minutes")
    parser.add_argument("--turns", type=int)
    parser.add_argument("--seconds", type=float, help="duration of each load")
    parser.add_argument("--warm-up", type=float, default=60, metavar="SECONDS", help="load on Kafka before each turn [default: 60]")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS, help="seawall-sync has Seawall's default settings")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=[part for part in PARTS if part not in ("quota", "acls")], metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--seawall", type=pathlib.Path, default=TARGET / "release/seawall", metavar="PROGRAM")
    parser.add_argument("--kafka", type=pathlib.Path, default=TARGET / f"kafka-{KAFKA_VERSION}", metavar="DIR", help="jars of Apache Kafka; Maven fetches them if there are none")
    parser.add_argument("--data-dir", type=pathlib.Path, metavar="DIR", help="where both systems keep their data; it must be on a real disk [default: a temporary folder]")
    parser.add_argument("--json", type=pathlib.Path, default=TARGET / "kafka-comparison.json", metavar="FILE")
    options = parser.parse_args()
    options.turns = options.turns or (5 if options.full else 1)
    options.seconds = options.seconds or (8 if options.full else 2)
    return options


def cluster(system, folder, options):
    if system == "kafka":
        # Topics of the warm-up are deleted, and would fill the disk for a minute.
        return Kafka(folder, options.kafka, "log.segment.delete.delay.ms=1000\n")
    seawall = Dev(options.seawall, folder)
    seawall.jars, seawall.topic_config = options.kafka, {"flush.policy": system.removeprefix("seawall-")}
    return seawall


def turn(system, folder, options):
    """Starts a system, measures everything, and removes it."""
    began = time.monotonic()
    with cluster(system, folder, options) as running:
        figures = {"start, s": time.monotonic() - began, "others": 0}
        say("  warm-up")
        # Seawall needs none, but its first writes would pay for memory that the system has not used yet.
        warm_up(running, options.warm_up if system == "kafka" else min(2, options.warm_up))
        for part in options.only:
            say(f"  {part}")
            measured = PARTS[part](running, options.seconds)
            figures |= {**measured, "others": max(figures["others"], measured.get("others", 0))}
        return figures


def say(text):
    print(text, file=sys.stderr, flush=True)


def medians(runs):
    """The median of each figure by system."""
    found = {}
    for system, figures in runs:
        for name, value in figures.items():
            found.setdefault(system, {}).setdefault(name, []).append(value)
    return {system: {name: statistics.median(values) for name, values in figures.items()} for system, figures in found.items()}


def table(results):
    """The medians, and for Seawall their ratio to Kafka's."""

    def number(value):
        return f"{value:.{0 if value >= 100 else 1 if value >= 10 else 2}f}"

    kafka = results.get("kafka", {})
    names = [name for name in next(iter(results.values())) if name != "others"]
    rows = [["", *(cell for system in results for cell in ([system] if system == "kafka" else [system, "ratio"])), "goal"]]
    for name in names:
        row = [name]
        for system, figures in results.items():
            row.append(number(figures[name]))
            if system != "kafka":
                row.append(number(figures[name] / kafka[name]) if name in kafka else "")
        rows.append([*row, GOALS.get(name, "")])
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    lines = (f"{row[0]:{widths[0]}}" + "".join(f"  {cell:>{width}}" for cell, width in zip(row[1:], widths[1:])) for row in rows)
    return "\n".join(line.rstrip() for line in lines)


def main():
    options = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # So that clusters are removed.
    fetch_kafka(options.kafka)
    runs = []
    with tempfile.TemporaryDirectory(prefix="seawall-compare-", dir=options.data_dir) as folder:
        for number in range(options.turns):
            for system in options.systems:
                say(f"turn {number + 1} of {options.turns}: {system}")
                runs.append((system, turn(system, pathlib.Path(folder) / system, options)))
    results = medians(runs)
    machine = {"system": platform.platform(), "processors": os.cpu_count(), "time": time.strftime("%Y-%m-%d %H:%M")}
    report = {"machine": machine, "turns": options.turns, "seconds": options.seconds, "medians": results, "runs": runs}
    options.json.parent.mkdir(parents=True, exist_ok=True)
    options.json.write_text(json.dumps(report, indent=2) + "\n")
    print(table(results))
    others = max(figures["others"] for _, figures in runs)
    if others > OTHERS_MAX:
        print(f"\nOther programs used up to {others:.0%} of the machine: repeat this when it is idle.")
    say(f"\nall figures are in {options.json}")


if __name__ == "__main__":
    main()
