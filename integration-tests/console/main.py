"""Runs the cases. Those that need the same kind of cluster share one, and each gets a new console and a new tab."""

import argparse
import sys
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import api
import pages
import scale
from browser import Tab, chromium, visit
from cluster import Cluster, Console, dev_cluster
from playwright.sync_api import Browser

THREE_DCS = ("--layout", "3dc", "--backup", "{folder}/backup")
SECURE = ("--controllers", "1", "--brokers", "1", "--dcs", "1", "--secure", "-X", "broker:audit.log={folder}/audit.jsonl")
TWO_REGIONS = ("--layout", "2regions", "--wan-rtt", "10")
THREE_BROKERS = ("--brokers", "3")
ONE_DC = ("--controllers", "1", "--brokers", "3", "--dcs", "1")
ONE_BROKER = ("--controllers", "1", "--brokers", "1", "--dcs", "1")


@dataclass(frozen=True)
class Case:
    test: Callable[[Cluster, Console, Tab], None]
    cluster: tuple[str, ...]
    console: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.test.__name__.replace("_", "-")


USUAL = [
    *(Case(test, THREE_DCS) for test in [pages.topic, pages.settings, pages.reset, pages.markup, pages.transaction, pages.backup]),
    Case(pages.read_only, THREE_DCS, ("--read-only",)),
    Case(api.listings, THREE_DCS),
    Case(api.actions, THREE_DCS),
    Case(pages.drain, THREE_DCS),
    Case(pages.events, THREE_DCS),
    # The last one on this cluster, because it stops all nodes.
    Case(pages.data_centre, THREE_DCS),
    Case(pages.denied, SECURE),
    Case(api.revoked, SECURE),
    Case(pages.link, TWO_REGIONS),
    Case(api.mirror, TWO_REGIONS),
    Case(api.lost_records, ONE_DC),
]
SCALE = [Case(scale.many, THREE_BROKERS), Case(scale.huge_record, ONE_BROKER), Case(scale.long_search, ONE_BROKER)]


def passes(case: Case, cluster: Cluster, browser: Browser, screenshots: Path | None) -> bool:
    began, screenshot = time.monotonic(), screenshots / f"{case.name}.png" if screenshots else None
    try:
        with cluster.console(*case.console) as console, visit(browser, console, screenshot) as tab:
            case.test(cluster, console, tab)
    except Exception:  # noqa: BLE001 - It is reported, and the other cases still run.
        print(f"{case.name}: FAILED\n{traceback.format_exc()}", flush=True)
        return False
    print(f"{case.name}: passed in {time.monotonic() - began:.1f} s", flush=True)
    return True


def main() -> int:
    listed = "\n".join(f"  {case.name:13}{case.test.__doc__}" for case in USUAL + SCALE)
    scaled = ", ".join(case.name for case in SCALE)
    epilog = f"cases:\n{listed}\n\n`scale` stands for {scaled}. These run only if they are named."
    parser = argparse.ArgumentParser(epilog=epilog, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=Path, required=True, metavar="FILE")
    parser.add_argument("--screenshots", type=Path, metavar="DIR", help="where to put a picture of each page on which a case fails")
    parser.add_argument("cases", nargs="*", metavar="CASE")
    options = parser.parse_args()
    if unknown := set(options.cases) - {case.name for case in USUAL + SCALE} - {"scale"}:
        parser.error(f"there is no case {', '.join(unknown)}")
    named = [case for case in USUAL + SCALE if case.name in options.cases or ("scale" in options.cases and case in SCALE)]
    cases, outcomes = named or USUAL, []
    with chromium() as browser:
        for layout in dict.fromkeys(case.cluster for case in cases):
            with dev_cluster(options.program.resolve(), *layout) as cluster:
                outcomes += [passes(case, cluster, browser, options.screenshots) for case in cases if case.cluster == layout]
    return 0 if all(outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
