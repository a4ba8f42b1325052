"""Clients that only read call a former owner whose copy is behind. Those of applications go to the new owner, and a monitor stays."""

import argparse
import time
from contextlib import ExitStack, closing

from applications import Application
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from regions import started
from testkit.checks import Failure, expect
from testkit.cluster import Cluster
from testkit.records import Writer, committed_offsets, number_in, read_committed
from testkit.report import Figure
from testkit.seawall import LINK, Dev

INPUT, TABLE, GROUP, KEY = "in", "global-table.table", "readers", b"key"
# Each reader has a client id of its own, because one that shares it with a writer is sent to the owner anyway.
PLAIN = {"group.id": GROUP, "enable.auto.commit": False, "isolation.level": "read_uncommitted"}
NO_COORDINATOR = (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.COORDINATOR_LOAD_IN_PROGRESS)


def has_printed(application: Application, role: str) -> list[int]:
    if role in application.ends:
        raise Failure(f"the {role} has ended: {application.ends[role]}")
    return application.numbers[role]


def update_table(owner: Cluster, application: Application, number: int) -> None:
    """Writes the number to the table, and then input until the application finds it there."""
    writer = Writer(owner.bootstrap)
    writer.write(TABLE, 0, b"%d" % number, KEY)

    def is_found() -> bool:
        writer.write(INPUT, 0, b"look it up", KEY)
        writer.flush()
        return number in has_printed(application, "table")

    owner.wait(lambda: f"the global table has {number}, not {application.numbers['table'][-1:]}", is_found)


def commit(owner: Cluster, offset: int) -> None:
    def is_committed() -> bool:
        try:
            consumer.commit(offsets=[TopicPartition(TABLE, 0, offset)], asynchronous=False)
        except KafkaException as error:
            if error.args[0].code() not in NO_COORDINATOR:
                raise
            return False
        return True

    with closing(Consumer(owner.client | PLAIN | {"client.id": "committer"})) as consumer:
        owner.wait(f"offset {offset} is committed", is_committed)


def has_one_image(region: Dev) -> bool:
    return len({node.get("batch_no") for node in region.view("metadata hash")["nodes"]}) == 1


def run(options: argparse.Namespace) -> list[Figure]:
    with started(options) as regions, ExitStack() as cleanup:
        east, west = regions["east"], regions["west"]
        east.patience = west.patience = options.patience
        for topic in (INPUT, TABLE):
            east.command(f"topic create {topic} --partitions 1")
        application = Application(options, east, "global-table", east.bootstrap, INPUT, ["table", "monitor"])
        cleanup.callback(application.kill)
        update_table(east, application, 1)
        commit(east, 1)
        west.await_mirror(2)
        west.wait("a switchover is possible", lambda: west.attempt(f"link switchover {LINK} --dry-run").returncode == 0)
        west.command(f"link switchover {LINK} --yes")
        east.await_mirror(2)
        east.command(f"link pause {LINK}")
        east.wait("all brokers know of the pause", lambda: has_one_image(east))

        began = time.monotonic()
        update_table(west, application, 2)
        figure = Figure("time until the global table has the new owner's update, s", time.monotonic() - began)
        copied = read_committed(east.client | {"client.id": "reader", "isolation.level": "read_uncommitted"}, [TABLE], options.patience)
        expect("the table at the former owner", [number_in(it) for it in copied], [1])

        commit(west, 2)
        with closing(Consumer(east.client | PLAIN | {"client.id": "plain"})) as consumer:
            consumer.assign([TopicPartition(TABLE, 0, 0)])
            expect("where a consumer goes on", [it.offset for it in committed_offsets(consumer, options.patience)], [2])

        print(GROUP, file=application.process.stdin, flush=True)
        found = east.wait("Java's admin client has an answer", lambda: has_printed(application, "monitor"))
        expect("the offset that it finds at the former owner", found, [1])
    return [figure]
