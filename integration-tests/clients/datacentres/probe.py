"""Shows when a producer, a consumer group and a transactional producer of librdkafka make progress; see silence.py.

Usage: probe.py BROKERS GROUP TRANSACTIONAL-ID default|documented"""

import os
import sys
import threading
import time

from applications import CALL_TIMEOUT, DOCUMENTED, DOCUMENTED_FOR_CONSUMERS, DOCUMENTED_FOR_TRANSACTIONS, PARTITIONS
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from testkit.cluster import Settings
from testkit.records import persistently

INTERVAL = 0.1


def show(application: str, partition: int | None) -> None:
    os.write(sys.stdout.fileno(), f"{application} {partition}\n".encode())


def produce(settings: Settings) -> None:
    def delivered(error: KafkaError | None, message: Message) -> None:
        if error:
            print(f"a record was not delivered: {error}", file=sys.stderr)
        else:
            show("producer", message.partition())

    producer = Producer(settings | {"enable.idempotence": True})
    while True:
        for partition in range(PARTITIONS):
            producer.produce("orders", "x", partition=partition, on_delivery=delivered)
        time.sleep(INTERVAL)
        producer.poll(0)


def consume(settings: Settings) -> None:
    consumer = Consumer(settings | {"enable.auto.commit": False})
    consumer.subscribe(["orders"])
    while True:
        partitions = {message.partition() for message in consumer.consume(10_000, INTERVAL) if not message.error()}
        try:
            if partitions:
                consumer.commit(asynchronous=False)
        except KafkaException:
            continue  # The next commit covers these records too.
        for partition in partitions:
            show("group", partition)


def transact(settings: Settings) -> None:
    producer = Producer(settings)
    persistently(lambda: producer.init_transactions(CALL_TIMEOUT))
    while True:
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce("copies", "x", partition=partition)
        try:
            persistently(lambda: producer.commit_transaction(CALL_TIMEOUT))
            show("transactions", 0)
        except KafkaException as error:
            print(f"aborting: {error}", file=sys.stderr)
            persistently(lambda: producer.abort_transaction(CALL_TIMEOUT))
        time.sleep(INTERVAL)


def main(brokers: str, group: str, transactional_id: str, kind: str) -> None:
    plain: Settings = {"bootstrap.servers": brokers, "log_level": 0}
    for_producers, for_consumers = (plain | DOCUMENTED, plain | DOCUMENTED_FOR_CONSUMERS) if kind == "documented" else (plain, plain)
    threading.Thread(target=produce, args=[for_producers]).start()
    threading.Thread(target=consume, args=[for_consumers | {"group.id": group}]).start()
    for_transactions = plain | DOCUMENTED_FOR_TRANSACTIONS if kind == "documented" else plain
    transact(for_transactions | {"transactional.id": transactional_id})


if __name__ == "__main__":
    main(*sys.argv[1:])
