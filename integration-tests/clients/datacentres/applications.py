"""Applications on librdkafka: an idempotent producer, a group of each protocol, and a pipeline that copies records in transactions.
Each notes when it makes progress. librdkafka knows only `transaction.version` 1, so `seawall-copier` runs beside them with version 2.

`verify` checks that nothing was lost or stored twice. `seawall-check` judges the producer's history."""

import bisect
import itertools
import subprocess
import threading
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from testkit.checks import Failure, expect, expect_once, wait_for
from testkit.cluster import Cluster, Settings
from testkit.history import Audit, History
from testkit.records import abort_and_rewind, number_in, persistently, read_committed, send_offsets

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


class Applications:
    def __init__(self, cluster: Cluster, copier: str, use_documented_settings: bool, debug: str | None) -> None:
        self.plain, self.history = cluster.client, History(cluster.folder / "events")
        self.for_producers = self.plain | (DOCUMENTED if use_documented_settings else {})
        self.for_transactions = self.plain | (DOCUMENTED_FOR_TRANSACTIONS if use_documented_settings else {})
        self.for_consumers = self.plain | (DOCUMENTED_FOR_CONSUMERS if use_documented_settings else {})
        self.for_consumers |= {"auto.offset.reset": "earliest", "enable.auto.commit": False}
        self.debug: Settings = {"debug": debug, "log_level": 7} if debug else {}
        # When each application has finished work on each partition.
        names = ("producer", *PROTOCOLS, "pipeline")
        self.progress: dict[str, list[list[float]]] = {name: [[] for _ in range(PARTITIONS)] for name in names}
        self.acknowledged: set[int] = set()
        self.consumed: dict[str, set[int]] = {group: set() for group in PROTOCOLS}
        self.copied: set[int] = set()
        self.errors: list[str] = []
        for work in ((self.produce,), (self.copy,), *((self.consume, group) for group in PROTOCOLS), (self.double, copier, cluster.bootstrap)):
            threading.Thread(target=self.guard, args=work, daemon=True).start()

    def guard(self, work: Callable[..., None], *arguments: str) -> None:
        try:
            work(*arguments)
        except (KafkaException, OSError) as error:
            self.errors.append(f"{work.__name__}: {error}")

    def finished(self, application: str, messages: list[Message], values: set[int]) -> None:
        values.update(map(number_in, messages))
        for partition in {message.partition() or 0 for message in messages}:
            self.progress[application][partition].append(time.monotonic())

    def produce(self) -> None:
        def delivered(request: int, error: KafkaError | None, message: Message) -> None:
            if error:
                self.errors.append(f"a record was not delivered: {error}")
            else:
                self.history.sent(1, request, message.offset())
                self.finished("producer", [message], self.acknowledged)

        producer = Producer(self.for_producers | {"enable.idempotence": True})
        for first in itertools.count(step=PARTITIONS):
            for partition in range(PARTITIONS):
                request = self.history.send(1, partition, first + partition)
                producer.produce("orders", str(first + partition), partition=partition, on_delivery=partial(delivered, request))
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

    def verify(self, checker: str, seconds: float) -> None:
        """Reads all topics from their beginning, while the applications go on."""
        acknowledged, until = set(self.acknowledged), self.history.seq
        handled = self.consumed | {"pipeline": self.copied}
        self.await_all(seconds, lambda: [name for name, values in handled.items() if not acknowledged <= values])
        # A transaction is sure to be visible only once the next one has been committed.
        self.await_progress(seconds)
        records: list[Message] = []

        def stored(topic: str) -> list[int]:
            return [number_in(it) // (2 if topic == "doubles" else 1) for it in records if it.topic() == topic]

        def lagging() -> list[str]:
            records[:] = read_committed(self.plain, TOPICS, CALL_TIMEOUT)
            return [] if acknowledged <= set(stored("doubles")) else ["seawall-copier"]

        self.await_all(seconds, lagging)
        expect("the applications' errors", self.errors, [])
        for topic in ("copies", "doubles"):
            expect_once(topic, stored(topic), [*stored(topic), *acknowledged])
        # What was acknowledged later may or may not have been read.
        events = [event for event in self.history.events() if event["seq"] <= until or "Invoke" in event["body"]]
        audit = Audit(self.history.path.with_name("orders.history"), events)
        for key in range(PARTITIONS):
            audit.polled(key, [(it.offset() or 0, number_in(it)) for it in records if (it.topic(), it.partition()) == ("orders", key)])
        audit.judge(checker)


def copy_in_transaction(consumer: Consumer, producer: Producer, messages: list[Message]) -> bool:
    """Returns whether the transaction was committed. If it was aborted, the consumer goes back to its committed offsets."""
    producer.begin_transaction()
    try:
        for message in messages:
            producer.produce("copies", message.value(), partition=message.partition() or 0)
        send_offsets(producer, consumer, CALL_TIMEOUT)
        persistently(lambda: producer.commit_transaction(CALL_TIMEOUT))
        return True
    except KafkaException as error:
        if error.args[0].fatal():
            raise
    abort_and_rewind(producer, consumer, CALL_TIMEOUT)
    return False
