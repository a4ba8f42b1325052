"""Draws one fault after another, waits until everything has recovered, and checks every record. The seed fixes the faults, their victims
and their lengths, but not how the processes interleave. Each kind of fault comes once before any comes again."""

import argparse
import shutil
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from faults import FAULTS
from leaks import Leaks
from testkit.report import scratch
from world import World

# The history is judged in memory, and grows by about 10,000 events a minute.
MINUTES_MAX = 120


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=f"{', '.join(FAULTS)}; by default all")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=10, help="for how long new faults begin (default: %(default)s)")
    parser.add_argument("--patience", type=float, default=180, help="seconds to wait for anything (default: %(default)s)")
    parser.add_argument("--program", required=True)
    parser.add_argument("--checker", required=True, help="the program seawall-check")
    parser.add_argument("--logs", type=Path, required=True, metavar="FOLDER", help="where a run that fails leaves its logs and histories")
    parser.add_argument("--debug", metavar="CONTEXTS", help="librdkafka's debug contexts, such as eos,cgrp")
    options = parser.parse_args()
    for unknown in set(options.faults) - set(FAULTS):
        parser.error(f"there is no fault {unknown}; the faults are: {', '.join(FAULTS)}")
    if not 0 < options.minutes <= MINUTES_MAX:
        parser.error(f"--minutes is {options.minutes:g}, allowed: more than 0, up to {MINUTES_MAX}")
    return options


def soak(world: World, kinds: list[str], minutes: float) -> None:
    world.settle()
    leaks, end = Leaks(), time.monotonic() + 60 * minutes
    due: list[str] = []
    while time.monotonic() < end:
        due = due or world.random.sample(kinds, len(kinds))
        print(time.strftime("%T", time.gmtime()), due[-1], flush=True)
        FAULTS[due.pop()](world)
        world.settle()
        for cluster in world.clusters:
            leaks.sample(cluster)
    world.finish()
    leaks.check(minutes)


def main() -> None:
    options = arguments()
    with scratch("everything") as folder:
        (folder / "logs").mkdir()
        try:
            with ExitStack() as cleanup:
                soak(World(options, folder, cleanup), options.faults or list(FAULTS), options.minutes)
        except BaseException:
            kept = shutil.copytree(folder / "logs", options.logs / str(options.seed), dirs_exist_ok=True)
            print(f"FAILED, with the logs in {kept}. To repeat it: {Path(__file__).with_name('run')}", *sys.argv[1:], flush=True)
            raise


if __name__ == "__main__":
    main()
