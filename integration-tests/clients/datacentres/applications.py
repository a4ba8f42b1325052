"""Applications on librdkafka: an idempotent producer, a group of each protocol, and a pipeline that copies records in transactions.
Each notes when it makes progress. librdkafka knows only `transaction.version` 1, so `seawall-copier` runs beside them with version 2.

`verify` checks that nothing was lost or stored twice."""

import bisect
import itertools
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from network import Failure, wait_for

Settings = dict[str, Any]
TOPICS = ["orders", "copies", "doubles"]
PARTITIONS = 6
SEND_INTERVAL = 0.04
CALL_TIMEOUT = 90
PROTOCOLS = {"group": "classic", "new-group": "consumer"}
# "Aa" and "BB" have the same hash, so such names share a coordinator, and a trial has fewer of those to move.
GROUP_IDS = {"group": "billing-Aa", "new-group": "billing-BB"}
PIPELINE_GROUP, TRANSACTIONAL_ID = "copier", "copier-Aa"
# The transactional id of `seawall-copier`, which doubles each number.
DOUBLER = "copier-BB"
# The names that need a coordinator, each with the topic whose leaders coordinate.
COORDINATED = [("__consumer_offsets", name) for name in (*GROUP_IDS.values(), PIPELINE_GROUP)]
COORDINATED += [("__transaction_state", name) for name in (TRANSACTIONAL_ID, DOUBLER)]
# The settings of docs/operations/client-failover.md.
DOCUMENTED: Settings = {
    "socket.timeout.ms": 2000,
    "socket.connection.setup.timeout.ms": 1000,
    "topic.metadata.refresh.interval.ms": 1000,
    "metadata.max.age.ms": 900_000,
    "reconnect.backoff.max.ms": 1000,
}
DOCUMENTED_FOR_TRANSACTIONS: Settings = DOCUMENTED | {"socket.timeout.ms": 1000}
DOCUMENTED_FOR_CONSUMERS: Settings = DOCUMENTED | {"coordinator.query.interval.ms": 1000, "heartbeat.interval.ms": 1000}


def java_hash(text: str) -> int:
    """What Kafka's protocol derives the coordinator of a group or a transactional id from."""
    value = 0
    for character in text:
        value = (31 * value + ord(character)) % 2**32
    return abs(value - 2**32 if value >= 2**31 else value)


def persistently(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


class Applications:
    def __init__(self, brokers: str, copier: str, use_documented_settings: bool, debug: str | None) -> None:
        self.plain: Settings = {"bootstrap.servers": brokers, "log_level": 0}
        self.for_producers = self.plain | (DOCUMENTED if use_documented_settings else {})
        self.for_transactions = self.plain | (DOCUMENTED_FOR_TRANSACTIONS if use_documented_settings else {})
        self.for_consumers = self.plain | (DOCUMENTED_FOR_CONSUMERS if use_documented_settings else {})
        self.for_consumers |= {"auto.offset.reset": "earliest", "enable.auto.commit": False}
        self.debug: Settings = {"debug": debug, "log_level": 7} if debug else {}
        # When each application has finished work on each partition.
        names = ("producer", *PROTOCOLS, "pipeline")
        self.progress: dict[str, list[list[float]]] = {name: [[] for _ in range(PARTITIONS)] for name in names}
        self.acknowledged: set[bytes] = set()
        self.consumed: dict[str, set[bytes]] = {group: set() for group in PROTOCOLS}
        self.copied: set[bytes] = set()
        self.errors: list[str] = []
        for work in ((self.produce,), (self.copy,), *((self.consume, group) for group in PROTOCOLS), (self.double, copier, brokers)):
            threading.Thread(target=self.guard, args=work, daemon=True).start()

    def guard(self, work: Callable[..., None], *arguments: str) -> None:
        try:
            work(*arguments)
        except (KafkaException, OSError) as error:
            self.errors.append(f"{work.__name__}: {error}")

    def finished(self, application: str, messages: list[Message], values: set[bytes]) -> None:
        values.update(message.value() or b"" for message in messages)
        for partition in {message.partition() or 0 for message in messages}:
            self.progress[application][partition].append(time.monotonic())

    def produce(self) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            if error:
                self.errors.append(f"a record was not delivered: {error}")
            else:
                self.finished("producer", [message], self.acknowledged)

        producer = Producer(self.for_producers | {"enable.idempotence": True})
        for number in itertools.count():
            for partition in range(PARTITIONS):
                producer.produce("orders", str(number * PARTITIONS + partition), partition=partition, on_delivery=delivered)
            producer.poll(0)
            time.sleep(SEND_INTERVAL)

    def consume(self, group: str) -> None:
        settings = self.for_consumers | {"group.id": GROUP_IDS[group], "group.protocol": PROTOCOLS[group]}
        if PROTOCOLS[group] == "consumer":
            settings.pop("heartbeat.interval.ms", None)  # Brokers set it.
        consumer = Consumer(settings)
        consumer.subscribe(["orders"])
        uncommitted: list[Message] = []
        while True:
            uncommitted += [message for message in consumer.consume(10_000, 0.1) if not message.error()]
            try:
                if uncommitted:
                    consumer.commit(asynchronous=False)
            except KafkaException:
                continue  # The next commit covers these records too.
            self.finished(group, uncommitted, self.consumed[group])
            uncommitted = []

    def copy(self) -> None:
        producer = Producer(self.for_transactions | self.debug | {"transactional.id": TRANSACTIONAL_ID})
        persistently(lambda: producer.init_transactions(CALL_TIMEOUT))
        consumer = Consumer(self.for_consumers | {"group.id": PIPELINE_GROUP})
        consumer.subscribe(["orders"])
        while True:
            messages = [message for message in consumer.consume(10_000, 0.1) if not message.error()]
            if messages and copy_in_transaction(consumer, producer, messages):
                self.finished("pipeline", messages, self.copied)

    def double(self, copier: str, brokers: str) -> None:
        with subprocess.Popen([copier, brokers, "orders", "doubles", DOUBLER], stdin=subprocess.PIPE) as process:
            self.errors.append(f"{copier} has ended with {process.wait()}")

    def pauses(self, since: float) -> dict[str, float]:
        """For each application, the longest time since then in which it has made no progress on some partition."""

        def longest(times: list[float]) -> float:
            return max(b - a for a, b in itertools.pairwise([since, *times[bisect.bisect(times, since) :], time.monotonic()]))

        return {name: max(map(longest, partitions)) for name, partitions in self.progress.items()}

    def await_all(self, seconds: float, stopped: Callable[[], list[str]]) -> None:
        """Waits until `stopped` names no application."""

        def all_work() -> bool:
            if self.errors:
                raise Failure("; ".join(self.errors[:3]))
            return not stopped()

        try:
            wait_for("all applications work", seconds, all_work, pause=0.05)
        except Failure as failure:
            raise Failure(f"{failure}; stopped: {', '.join(stopped())}") from failure

    def await_steady(self, seconds: float) -> None:
        """Waits until the last pause has been over for a second."""
        self.await_all(seconds, lambda: [name for name, pause in self.pauses(time.monotonic() - 2).items() if pause >= 1])

    def await_progress(self, seconds: float) -> None:
        """Waits until each application has begun and finished new work on every partition. The first to finish may have begun earlier."""
        since = time.monotonic()

        def has_progressed(times: list[float]) -> bool:
            return len(times) - bisect.bisect(times, since) >= 2

        self.await_all(seconds, lambda: [name for name, partitions in self.progress.items() if not all(map(has_progressed, partitions))])

    def verify(self, seconds: float) -> None:
        """Reads all topics from their beginning, while the applications go on."""
        acknowledged = set(self.acknowledged)
        handled = self.consumed | {"pipeline": self.copied}
        self.await_all(seconds, lambda: [name for name, values in handled.items() if not acknowledged <= values])
        # A transaction is sure to be visible only once the next one has been committed.
        self.await_progress(seconds)
        topics: dict[str, list[bytes]] = {}

        def lagging() -> list[str]:
            topics.update(self.read(TOPICS))
            topics["doubles"] = [b"%d" % (int(value) // 2) for value in topics["doubles"]]
            return [] if acknowledged <= set(topics["doubles"]) else ["seawall-copier"]

        self.await_all(seconds, lagging)
        for topic, values in topics.items():
            stored = Counter(values)
            lost, repeated = acknowledged - set(stored), [value for value, count in stored.items() if count > 1]
            if lost or repeated or self.errors:
                raise Failure(f"{topic}: {len(lost)} acknowledged records are lost, {len(repeated)} are stored twice. {self.errors}")

    def read(self, topics: list[str]) -> dict[str, list[bytes]]:
        settings = {"group.id": "audit", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10}
        consumer = Consumer(self.plain | settings)
        consumer.assign([TopicPartition(topic, partition, 0) for topic in topics for partition in range(PARTITIONS)])
        values: dict[str, list[bytes]] = {topic: [] for topic in topics}
        ended: set[tuple[str | None, int | None]] = set()
        while len(ended) < len(topics) * PARTITIONS:
            message = consumer.poll(CALL_TIMEOUT)
            if message is None:
                raise Failure(f"only these partitions can be read to their end: {ended}")
            if message.error():
                ended.add((message.topic(), message.partition()))
            else:
                values[message.topic() or ""].append(message.value() or b"")
        consumer.close()
        return values


def copy_in_transaction(consumer: Consumer, producer: Producer, messages: list[Message]) -> bool:
    """Returns whether the transaction was committed. If it was aborted, the consumer goes back to its committed offsets."""
    producer.begin_transaction()
    try:
        for message in messages:
            producer.produce("copies", message.value(), partition=message.partition() or 0)
        offsets = consumer.position(consumer.assignment())
        persistently(lambda: producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), CALL_TIMEOUT))
        persistently(lambda: producer.commit_transaction(CALL_TIMEOUT))
        return True
    except KafkaException as error:
        if error.args[0].fatal():
            raise
    persistently(lambda: producer.abort_transaction(CALL_TIMEOUT))
    for partition in consumer.committed(consumer.assignment(), CALL_TIMEOUT):
        consumer.seek(TopicPartition(partition.topic, partition.partition, partition.offset if partition.offset >= 0 else OFFSET_BEGINNING))
    return False
