"""Runs events one after another, and prints their outcomes and figures."""

import argparse
import signal
import time
from collections.abc import Callable, Iterable, Mapping

from regions import Failure, Figure

Event = Callable[[argparse.Namespace], list[Figure]]


def run_all(events: Mapping[str, Event], names: Iterable[str], options: argparse.Namespace) -> int:
    """Returns 1 if an outcome is wrong, and 3 if only a goal for a figure is missed."""
    # The nodes are processes of their own, and have to be stopped on the way out.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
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
