"""Doubles the numbers of a topic into another one, in transactions that have the offsets, too, with librdkafka:
copier.py BROKERS FROM TO NAME [INSTANCE]

FROM is also the name of its consumer group, NAME its transactional id, and INSTANCE makes it a static member. It ends with stdin, after
its transaction. If another producer has its id, or the client cannot go on, it says so and ends with 1: start it again."""

import select
import sys

from confluent_kafka import Consumer, KafkaException, Producer
from testkit.records import abort_and_rewind, persistently, send_offsets

RECORDS = 500  # of a transaction, at most
ABORTED = 20  # Every so many transactions, one is aborted on purpose.
TIMEOUT = 10


class Copier:
    def __init__(self, brokers, source, target, name, instance=None):
        self.target = target
        self.ended = 0
        common = {"bootstrap.servers": brokers, "log_level": 2}
        self.producer = Producer(common | {"transactional.id": name})
        member = {"group.id": source, "session.timeout.ms": 6_000, "heartbeat.interval.ms": 500}
        member |= {"group.instance.id": instance} if instance else {}
        reading = {"isolation.level": "read_committed", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        self.consumer = Consumer(common | member | reading)
        persistently(self.producer.init_transactions, TIMEOUT)
        self.consumer.subscribe([source])

    def copy(self, messages):
        self.producer.begin_transaction()
        for message in messages:
            self.producer.produce(self.target, str(2 * int(message.value())), message.key())
        send_offsets(self.producer, self.consumer, TIMEOUT)
        self.ended += 1
        if self.ended % ABORTED == 0:
            abort_and_rewind(self.producer, self.consumer, TIMEOUT)
        else:
            persistently(self.producer.commit_transaction, TIMEOUT)

    def run(self):
        while not select.select([sys.stdin], [], [], 0)[0]:
            # Errors are temporary: the client asks again.
            messages = [message for message in self.consumer.consume(RECORDS, 0.1) if message.error() is None]
            try:
                if messages:
                    self.copy(messages)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                abort_and_rewind(self.producer, self.consumer, TIMEOUT)
        self.consumer.close()


try:
    Copier(*sys.argv[1:]).run()
except KafkaException as fatal:
    sys.exit(f"{sys.argv[4]} ends: {fatal}")
