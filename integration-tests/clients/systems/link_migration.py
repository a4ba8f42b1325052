"""Follows docs/migrate-from-kafka.md with its own commands: two groups and a producer move from a running Kafka to Seawall by a link,
and back by MirrorMaker. Fails if a group misses a record, or reads one again."""

import argparse
import subprocess
import sys

import processes
from migration import WITH_LINK, Group, Guide, Member, Writer, filled_kafka


def is_lag_small(place: processes.Place, seawall: str) -> bool:
    plan = [str(place.program), "-b", seawall, "link", "switchover", "move", "--dry-run"]
    return subprocess.run(plan, capture_output=True, check=False).returncode == 0


def resume(place: processes.Place, brokers: str, groups: list[Group], written: int) -> Writer:
    writer = Writer(brokers, written)
    place.wait_until("all groups go on", lambda: all(group.count() > written for group in groups))
    return writer


def switch_over(place: processes.Place, guide: Guide, seawall: str, groups: list[Group], writer: Writer) -> Writer:
    """The steps below "Switch over"."""
    place.wait_until("the lag is small", lambda: is_lag_small(place, seawall))
    written = writer.end()
    for group in groups:
        group.member.end()
    guide.run("Switch over")
    guide.run("Go back")
    place.wait_until("the lag lists every partition", lambda: guide.lag(directions=1) is not None)
    for group in groups:
        group.member = Member(seawall, group.name, group.read, sys.maxsize)
    return resume(place, seawall, groups, written)


def go_back(place: processes.Place, guide: Guide, kafka: str, groups: list[Group], writer: Writer) -> Writer:
    for group in groups:
        group.move(place, guide, kafka, writer)
    written = writer.end()
    place.wait_until("there is no lag", lambda: guide.lag(directions=1) == 0)
    return resume(place, kafka, groups, written)


def test(place: processes.Place, options: argparse.Namespace) -> None:
    kafka = filled_kafka(place, options.records)
    writer = Writer(kafka, options.records)
    with place.seawall("-X", f"broker:peer.kafka.bootstrap={kafka}") as cluster:
        guide = Guide(WITH_LINK, place, kafka, cluster.bootstrap)
        groups = [Group("billing", kafka, needs_pause=True), Group("reports", kafka, needs_pause=True, limit=options.records // 3)]
        try:
            # The link's commands take less time than a group needs to join, and one that has read nothing has no offsets to move.
            billing, reports = groups
            place.wait_until("both groups have read", lambda: billing.count() > options.records and reports.member.left == 0)
            for heading in ("Import the settings", "Check", "Link"):
                guide.run(heading)
            writer = switch_over(place, guide, cluster.bootstrap, groups, writer)
            cluster.command("link", "delete", "move", "--yes")
            print("two groups and a producer work with Seawall")
            written = go_back(place, guide, kafka, groups, writer).end()
            print("two groups and a producer work with Kafka again")
            place.wait_until("all is read", lambda: all(group.count() == written for group in groups))
        finally:
            guide.kill_mirror()
            for group in groups:
                group.member.end()
    is_exact = [group.check(written) for group in groups]
    if not all(is_exact):
        raise SystemExit("link_migration: records were missed or repeated")


processes.run(test, __doc__, records=(20_000, "how many records Kafka has at first"))
