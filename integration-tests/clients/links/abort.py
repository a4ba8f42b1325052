"""A pipeline aborts right after a switchover, and asks where to go on. Its consumer has not noticed the switch, but its producer has."""

import argparse
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from regions import started
from testkit.checks import expect
from testkit.records import committed_offsets, persistently
from testkit.report import Figure
from testkit.seawall import LINK

TOPIC, GROUP = "input", "pipeline"


def commit(producer: Producer, consumer: Consumer, offset: int, seconds: float) -> None:
    producer.begin_transaction()
    offsets = [TopicPartition(TOPIC, 0, offset)]
    persistently(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata(), seconds)
    persistently(producer.commit_transaction, seconds)


def run(options: argparse.Namespace) -> list[Figure]:
    with started(options) as regions:
        east, west = regions["east"], regions["west"]
        east.command(f"topic create {TOPIC} --partitions 1")
        east.command(f"produce {TOPIC}", stdin=b"a\nb\nc\n")
        # It sends no heartbeats, and shares no client id with the producer, so nothing else leads it to the new owner.
        consumer = Consumer(east.client | {"group.id": GROUP, "client.id": "consumer", "enable.auto.commit": False})
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
        for owner, offset in ((east, 1), (west, 2)):
            if owner is west:
                west.await_mirror(1)
                west.wait("a switchover is possible", lambda: west.attempt(f"link switchover {LINK} --dry-run").returncode == 0)
                west.command(f"link switchover {LINK} --yes")
                east.await_mirror(1)
                east.command(f"link pause {LINK}")
            producer = Producer(owner.client | {"transactional.id": GROUP})
            persistently(producer.init_transactions, options.patience)
            commit(producer, consumer, offset, options.patience)
            asked = time.monotonic()
            expect("where the consumer goes on", [it.offset for it in committed_offsets(consumer, options.patience)], [offset])
        figure = Figure("time until the consumer has the new owner's offsets, s", time.monotonic() - asked)
        consumer.close()
        # This one does not ask for stable offsets.
        settings = {"group.id": GROUP, "client.id": "plain", "enable.auto.commit": False, "isolation.level": "read_uncommitted"}
        plain = Consumer(east.client | settings)
        plain.assign([TopicPartition(TOPIC, 0, 0)])
        expect("where a plain consumer goes on", [it.offset for it in committed_offsets(plain, options.patience)], [2])
        plain.close()
        expect("the offsets that a tool finds at the mirror", east.offsets(GROUP, TOPIC), {0: 1})
    return [figure]
