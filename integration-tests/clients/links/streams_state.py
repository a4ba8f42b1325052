"""Kafka Streams runs through a switchover, and then moves a task while the former owner lacks the end of its changelog."""

import argparse
import time
from contextlib import ExitStack

from applications import PARTITIONS, Application, committed, create_topics
from regions import started
from testkit.checks import expect
from testkit.cluster import Cluster
from testkit.records import Writer
from testkit.report import Figure
from testkit.seawall import LINK

TOPICS = ["in", "streams.left", "streams.right", "streams.counts"]


def count_once_more(owner: Cluster, expected: int) -> None:
    """Writes a record to each partition, each with a key of its own, and checks the count that Streams then has for these keys."""
    writer = Writer(owner.bootstrap)
    for partition in range(PARTITIONS):
        writer.write("in", partition, b"%d" % expected, b"%d" % partition)
    writer.flush()
    owner.wait("Streams has counted them", lambda: len(committed(owner, ["streams.counts"])["streams.counts"]) == expected * PARTITIONS)
    expect("the counts", list(dict(committed(owner, ["streams.counts"])["streams.counts"]).values()), [expected] * PARTITIONS)


def run(options: argparse.Namespace) -> list[Figure]:
    with started(options) as regions, ExitStack() as cleanup:
        east, west = regions["east"], regions["west"]
        east.patience = west.patience = options.patience
        create_topics(regions, "east", TOPICS)
        streams = Application(options, east, "streams", east.bootstrap, "in", ["pipeline", "threads"])
        cleanup.callback(streams.kill)
        count_once_more(east, 1)
        # With the changelog.
        west.await_mirror(len(TOPICS) + 1)
        west.wait("a switchover is possible", lambda: west.attempt(f"link switchover {LINK} --dry-run").returncode == 0)
        west.command(f"link switchover {LINK} --yes")
        east.await_mirror(len(TOPICS) + 1)
        east.command(f"link pause {LINK}")
        count_once_more(west, 2)
        began = time.monotonic()
        print(file=streams.process.stdin, flush=True)
        west.wait(lambda: f"a second thread has tasks: {streams.ends}", lambda: 2 in streams.numbers["threads"])
        figure = Figure("time until a new thread has its state, s", time.monotonic() - began)
        count_once_more(west, 3)
    return [figure]
