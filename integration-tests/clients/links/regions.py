"""Two linked clusters from `seawall dev --layout 2regions`."""

import argparse
from collections.abc import Iterator
from contextlib import contextmanager

from testkit.report import scratch
from testkit.seawall import Dev

PORT_BASE = 28100
Regions = dict[str, Dev]


def other(region: str) -> str:
    return "west" if region == "east" else "east"


def without_syncs(regions: Regions) -> None:
    """All nodes share one disk, whose syncs are not what is measured here."""
    for region in regions.values():
        region.command("config set flush.policy=os")


@contextmanager
def started(options: argparse.Namespace, more: str = "") -> Iterator[Regions]:
    """New regions, 150 ms apart. `more` has arguments for `seawall dev`. Without `--no-link`, east owns a link for everything."""
    arguments = f"--layout 2regions --port-base {PORT_BASE} {more}".split()
    with scratch("links") as folder, Dev(options.program, folder, *arguments, logs=options.logs) as both:
        yield {name: both.in_region(name) for name in ("east", "west")}
