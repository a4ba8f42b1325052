"""The applications, on librdkafka: `workload.py FOLDER INCARNATION SETTINGS`. They add what they do to the histories in that folder.

Each prints its name when it has made progress. The writers stop when stdin ends, and print `NAME done`. An error after which one of them
cannot go on ends the process. Every value is the time at which it was made, so none is sent twice."""

import itertools
import json
import os
import random
import select
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from testkit.cluster import Settings
from testkit.history import History
from testkit.records import abort_and_rewind, number_in, persistently, send_offsets

ORDERS, TRANSFERS, COPIES, TABLE = TOPICS = ["app-orders", "app-transfers", "app-copies", "app-table"]
PARTITIONS = 3
# The number that a history has for each partition.
KEYS = {place: key for key, place in enumerate(itertools.product(TOPICS, range(PARTITIONS)))}
GROUPS, PIPELINE = {"app-classic": "classic", "app-new": "consumer"}, "app-pipeline"
WRITERS = [ORDERS, TRANSFERS, TABLE]
ROLES = [*WRITERS, *GROUPS, PIPELINE, "app-auditor"]
INTERVAL = 0.1
CALL_SECONDS = 30
ABORTS_ONE_IN = 5
# A row of the table is written for so many seconds. Then it has to keep its last value for the rest of the run.
ROW_SECONDS = 10


def key_of(record: Message) -> int:
    return KEYS[record.topic() or "", record.partition() or 0]


def delivery(records: list[Message]) -> list[dict[str, int | None]]:
    return [{"key": key_of(it), "offset": it.offset(), "value": number_in(it)} for it in records]


def cell(value: int) -> bytes | None:
    """What the table gets for a value. Some stand for a tombstone."""
    return b"%d" % value if value % 3 else None


class Application:
    def __init__(self, name: str, history: History, settings: Settings) -> None:
        self.name, self.id, self.history, self.settings = name, ROLES.index(name) + 1, history, settings

    def say(self, more: str = "") -> None:
        os.write(sys.stdout.fileno(), f"{self.name}{more}\n".encode())

    def turns(self) -> Iterator[int]:
        return itertools.takewhile(lambda _: not select.select([sys.stdin], [], [], INTERVAL)[0], itertools.count())

    def produce(self) -> None:
        def delivered(request: int, error: KafkaError | None, message: Message) -> None:
            if error:
                raise KafkaException(error)
            self.history.sent(self.id, request, message.offset())
            self.say()

        producer = Producer(self.settings | {"enable.idempotence": True})
        for _ in self.turns():
            for partition in range(PARTITIONS):
                value, row = time.monotonic_ns(), (int(time.monotonic()) + random.randrange(ROW_SECONDS)) * PARTITIONS + partition
                key, content = (row, cell(value)) if self.name == TABLE else (KEYS[ORDERS, partition], b"%d" % value)
                request = self.history.send(self.id, key, value)
                producer.produce(self.name, content, b"%d" % key, partition, on_delivery=partial(delivered, request))
            producer.poll(INTERVAL / 2)
        producer.flush()

    def transactional(self) -> Producer:
        producer = Producer(self.settings | {"transactional.id": self.name})
        persistently(producer.init_transactions, CALL_SECONDS)
        return producer

    def transact(self, producer: Producer, topic: str, sources: list[Message] | None, prepare: Callable[[], object]) -> bool:
        """Writes a record for each source, or else one to each partition. Unless it returns that it has committed, the caller aborts."""
        history = self.history
        transaction = history.invoke(self.id, Begin={"id": self.name})
        producer.begin_transaction()
        history.ok(self.id, transaction)
        try:
            for number in range(len(sources) if sources else PARTITIONS):
                value, partition, source = time.monotonic_ns(), number % PARTITIONS, sources[number] if sources else None
                place, key = (None, None) if source is None else ((key_of(source), source.offset()), source.value())
                request = history.invoke(
                    self.id, Write={"transaction": transaction, "key": KEYS[topic, partition], "value": value, "input": place}
                )
                producer.produce(topic, b"%d" % value, key, partition)
                history.ok(self.id, request)
            prepare()
            commits = random.randrange(ABORTS_ONE_IN) > 0
            request = history.invoke(self.id, End={"transaction": transaction, "commit": commits})
            if commits:
                persistently(producer.commit_transaction, CALL_SECONDS)
                history.ok(self.id, request)
                self.say()
            return commits
        except KafkaException as error:
            # `produce` answers _STATE once the transaction has an error.
            if not error.args[0].txn_requires_abort() and error.args[0].code() != KafkaError._STATE:
                raise
            print(f"{self.name} aborts: {error}", file=sys.stderr)
            return False

    def transfer(self) -> None:
        producer = self.transactional()
        for _ in self.turns():
            if not self.transact(producer, TRANSFERS, None, partial(producer.flush, CALL_SECONDS)):
                persistently(producer.abort_transaction, CALL_SECONDS)

    def consumer(self) -> Consumer:
        protocol = GROUPS.get(self.name, "classic")
        # The shortest session, since the next process has to wait for the members of one that was killed.
        timers = {"session.timeout.ms": 6_000, "heartbeat.interval.ms": 500} if protocol == "classic" else {}
        reading = {"group.id": self.name, "group.protocol": protocol, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        return Consumer(self.settings | reading | timers | {"fetch.wait.max.ms": 100})

    def poll(self, consumer: Consumer) -> list[Message]:
        messages = consumer.consume(1_000, 2 * INTERVAL)
        for error in filter(None, (message.error() for message in messages)):
            if error.code() == KafkaError._FATAL:
                raise KafkaException(error)
            print(f"{self.name} goes on: {error}", file=sys.stderr)
        return [message for message in messages if not message.error()]

    def copy(self) -> None:
        producer, consumer = self.transactional(), self.consumer()
        consumer.subscribe([ORDERS])
        prepare = partial(send_offsets, producer, consumer, CALL_SECONDS)
        while True:
            if (records := self.poll(consumer)) and not self.transact(producer, COPIES, records, prepare):
                abort_and_rewind(producer, consumer, CALL_SECONDS)

    def consume(self) -> None:
        consumer, history = self.consumer(), self.history
        uncommitted: dict[int, int] = {}
        consumer.subscribe([ORDERS], on_revoke=lambda *_: uncommitted.clear())
        while True:
            request, records = history.invoke(self.id, Consume={"group": self.name}), self.poll(consumer)
            history.ok(self.id, request, Records=delivery(records))
            uncommitted |= {key_of(it): (it.offset() or 0) + 1 for it in records}
            if uncommitted:
                request = history.invoke(self.id, CommitOffsets={"group": self.name, "offsets": list(uncommitted.items())})
                with suppress(KafkaException):  # The next commit covers these records too.
                    done = consumer.commit(offsets=[TopicPartition(ORDERS, *it) for it in uncommitted.items()], asynchronous=False)
                    keys = [it.partition for it in done if not it.error]
                    history.ok(self.id, request, Committed={"keys": keys, "maybe_retried": False})
                    uncommitted = {key: offset for key, offset in uncommitted.items() if key not in keys}
                    self.say()

    def audit(self) -> None:
        consumer = self.consumer()
        consumer.assign([TopicPartition(TRANSFERS, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        while True:
            request, records = self.history.add(self.id, Invoke="ReadCommitted"), self.poll(consumer)
            self.history.ok(self.id, request, Records=delivery(records))
            if records:
                self.say()

    def run(self) -> None:
        work = {ORDERS: self.produce, TABLE: self.produce, TRANSFERS: self.transfer, PIPELINE: self.copy}
        try:
            work.get(self.name, self.consume if self.name in GROUPS else self.audit)()
        except Exception:  # noqa: BLE001 - Whatever it is, the test has to notice it.
            print(f"{self.name} ends: {traceback.format_exc()}", file=sys.stderr, flush=True)
            os._exit(1)
        self.say(" done")


def main(folder: str, incarnation: str, settings: str) -> None:
    # The checker knows no compaction, so the table has a history of its own, whose keys are its rows.
    events, rows = (History(Path(folder, name), int(incarnation)) for name in ("events", "rows"))
    for name in ROLES:
        threading.Thread(target=Application(name, rows if name == TABLE else events, json.loads(settings)).run).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
