"""Runs events one after another, and prints their outcomes and figures."""

import argparse
import signal
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .checks import Failure


@dataclass(frozen=True)
class Figure:
    what: str
    value: float
    goal: float | None = None
    more_is_better: bool = False

    @property
    def is_missed(self) -> bool:
        return self.goal is not None and (self.value < self.goal if self.more_is_better else self.value > self.goal)


Event = Callable[[argparse.Namespace], list[Figure]]


def parse(parser: argparse.ArgumentParser, events: Collection[str], about: str) -> argparse.Namespace:
    """Adds the arguments that all suites of events have."""
    parser.add_argument("events", nargs="*", metavar="EVENT", help=f"{', '.join(events)}; {about}")
    parser.add_argument("--program", required=True)
    parser.add_argument("--outcomes-only", action="store_true", help="missed goals for figures do not change the exit code")
    options = parser.parse_args()
    for unknown in set(options.events) - set(events):
        parser.error(f"there is no event {unknown}; the events are: {', '.join(events)}")
    return options


@contextmanager
def scratch(name: str) -> Iterator[Path]:
    """A temporary folder. From here on SIGTERM unwinds as Ctrl-C does, since nodes are processes of their own and have to be stopped."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix=f"seawall-{name}-") as folder:
        yield Path(folder)


def run_all(events: Mapping[str, Event], names: Iterable[str], options: argparse.Namespace) -> int:
    """Returns 1 if an outcome is wrong, and 3 if only a goal for a figure is missed."""
    rows, has_failed, has_missed = [], False, False
    for name in names:
        began = time.monotonic()
        try:
            figures = events[name](options)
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
