"""Measures small requests, many partitions and many clients, with Kafka's clients. The current program, an older one and Apache Kafka
take turns under each load. The exit code is 1 if a measurement has failed; a missed goal does not change it."""

import argparse
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from clusters import BASELINE, CURRENT, KAFKA, Linked, Synced, System, new_kafka
from confluent_kafka import KafkaException
from generators import Generators
from meter import compiling_share
from results import Results, number
from testkit.apache import KAFKA_VERSION, Kafka, fetch_kafka
from testkit.checks import Failure
from testkit.cluster import keep_logs
from testkit.seawall import Dev
from workloads import LINKED, LOADS, PLAIN, TLS, Measure, Setting, warm_up

TARGET = Path(__file__).resolve().parents[4] / "target"
# What one system under one load can fail with. The others are still measured.
FAILURES = (Failure, KafkaException, OSError, RuntimeError, subprocess.SubprocessError)
# Shares of --warm-up: for the cluster with TLS, whose two loads need little of Kafka's code, and at most before each load.
TLS_WARM_UP, LOAD_WARM_UP = 0.5, 0.25
# Kafka is warm for a load once Java's compiler takes less than this share of its processor time.
COMPILING_MAX = 0.1
BEGAN = time.monotonic()


def parse() -> argparse.Namespace:
    loads = "loads:\n" + "\n".join(f"  {name:18}{load.title}" for name, load in LOADS.items())
    parser = argparse.ArgumentParser("run traffic", description=__doc__, epilog=loads, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--seawall", type=Path, default=TARGET / "release/seawall", metavar="PROGRAM", help="the current program")
    add("--baseline", type=Path, metavar="PROGRAM", help="an older program")
    add("--kafka", type=Path, default=TARGET / f"kafka-{KAFKA_VERSION}", metavar="DIR", help="its jars; Maven fetches them if need be")
    add("--systems", nargs="+", choices=[CURRENT, BASELINE, KAFKA], help="[default: all, but baseline only with --baseline]")
    add("--only", nargs="+", choices=LOADS, default=list(LOADS), metavar="LOAD", help="see below [default: all]")
    add("--turns", type=int, default=5, help="[default: 5]")
    add("--seconds", type=float, default=3, help="duration of a measurement, at least 1 [default: 3]")
    add("--warm-up", type=float, default=60, metavar="SECONDS", help="load on Kafka after its start [default: 60]")
    add("--data-dir", type=Path, metavar="DIR", help="where the clusters keep their data, on a real disk [default: a temporary folder]")
    add("--json", type=Path, default=TARGET / "traffic.json", metavar="FILE", help="written after every turn")
    options = parser.parse_args()
    options.systems = list(dict.fromkeys(options.systems or [CURRENT, *([BASELINE] if options.baseline else []), KAFKA]))
    options.programs = {name: path for name, path in ((CURRENT, options.seawall), (BASELINE, options.baseline)) if name in options.systems}
    for name, program in options.programs.items():
        if not program or not program.is_file():
            parser.error(f"{name} needs a program, but {'--baseline is missing' if not program else f'{program} is no file'}")
        options.programs[name] = program.resolve()
    if options.turns < 1 or options.seconds < 1:
        parser.error("--turns and --seconds must be at least 1")
    options.only = [name for name, load in LOADS.items() if name in options.only and (load.is_compared or CURRENT in options.systems)]
    if not options.only:
        parser.error("these loads run only on the current program")
    return options


def say(text: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - BEGAN), 60)
    print(f"{minutes:2}:{seconds:02} {text}", file=sys.stderr, flush=True)


@contextmanager
def noting_failure(results: Results, what: str) -> Iterator[None]:
    try:
        yield
    except FAILURES as error:
        say(f"FAILED: {what}: {error}")
        results.add_failure(f"{what}: {error}")


def new_cluster(options: argparse.Namespace, name: str, kind: str, folder: Path) -> Kafka | Dev:
    if name == KAFKA:
        return new_kafka(folder, options.kafka, kind == TLS)
    return (Linked if kind == LINKED else Synced)(options.programs[name], folder, *(["--tls"] if kind == TLS else []))


@contextmanager
def started(options: argparse.Namespace, setting: Setting, names: list[str], kind: str, folder: Path) -> Iterator[list[System]]:
    """All these systems run until their last turn, so Kafka is warmed up only once."""
    systems: list[System] = []
    everybody: list[int] = []
    with ExitStack() as stack:
        for name in names:
            say(f"starting {name} ({kind})")
            cluster = new_cluster(options, name, kind, folder / f"{name}-{kind}")
            stack.enter_context(cluster)
            everybody += cluster.pids() + (cluster.mirror_pids if isinstance(cluster, Linked) else [])
            systems.append(System(name, cluster, cluster.pids(), everybody))
            if name == KAFKA:
                say("warming it up")
                warm_up(setting, systems[-1], options.warm_up * (TLS_WARM_UP if kind == TLS else 1))
        yield systems


def rehearse(system: System, measure: Measure, seconds: float) -> None:
    """Runs a load without counting it: once, and on Kafka until it is warm or so many seconds are over."""
    end = time.monotonic() + seconds
    while True:
        system.usages.clear()
        measure(2 if system.name == KAFKA else 1)
        if (share := compiling_share(system.usages)) < COMPILING_MAX:
            return
        if time.monotonic() > end:
            say(f"Kafka is not warm yet: Java's compiler takes {share:.0%} of its processor time; consider a longer --warm-up")
            return


def take_turns(options: argparse.Namespace, setting: Setting, load: str, systems: list[System], results: Results) -> None:
    ready: list[tuple[System, Measure]] = []
    with noting_failure(results, f"cleaning up after {load}"), ExitStack() as stack:
        for system in systems:
            with noting_failure(results, f"preparing {load} on {system.name}"):
                measure = stack.enter_context(LOADS[load].prepare(setting, system))
                rehearse(system, measure, options.warm_up * LOAD_WARM_UP)
                ready.append((system, measure))
        for turn in range(1, options.turns + 1):
            working = []
            for system, measure in ready:
                with noting_failure(results, f"{load} on {system.name}, turn {turn}; it got no further turns"):
                    system.usages.clear()
                    done = results.add(load, system.name, measure(options.seconds), system.usages)
                    figures = "; ".join(f"{name} {number(value)}" for name, value in done.figures.items())
                    say(f"{load} {turn}/{options.turns} {system.name}: {figures}; others {done.others:.0%}, host {done.stolen:.0%}")
                    working.append((system, measure))
            ready = working[1:] + working[:1]  # No system is always the first.


def main() -> int:
    options = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # So that clusters are removed.
    if KAFKA in options.systems or any(load.endswith("-java") for load in options.only):
        fetch_kafka(options.kafka)
    versions = {name: subprocess.check_output([program, "--version"], text=True).strip() for name, program in options.programs.items()}
    if KAFKA in options.systems:
        versions[KAFKA] = next(options.kafka.glob("kafka_2.13-*.jar")).stem
    results = Results(options.json, {"versions": versions, "turns": options.turns, "seconds": options.seconds, "warm_up": options.warm_up})
    with tempfile.TemporaryDirectory(prefix="seawall-traffic-", dir=options.data_dir) as temporary:
        folder = Path(temporary).resolve()
        setting = Setting(Generators(folder / "generators", options.kafka), options.seconds)
        for kind in (PLAIN, TLS, LINKED):
            loads = [load for load in options.only if LOADS[load].clusters == kind]
            names = [name for name in options.systems if any(name == CURRENT or LOADS[load].is_compared for load in loads)]
            with noting_failure(results, f"the clusters ({kind})"), started(options, setting, names, kind, folder) as systems:
                for load in loads:
                    takers = [system for system in systems if system.name == CURRENT or LOADS[load].is_compared]
                    take_turns(options, setting, load, takers, results)
                if results.failures:
                    keep_logs(folder, options.json.with_suffix(".logs"))
                    say(f"the nodes' logs are in {options.json.with_suffix('.logs')}")
    print(results.summary())
    return 1 if results.failures else 0


if __name__ == "__main__":
    sys.exit(main())
