"""The applications on librdkafka; see applications.py."""

import itertools
import json
import os
import select
import sys
import threading
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer
from testkit.records import abort_and_rewind, persistently, send_offsets

BROKERS, INPUT, NAME, FIRST, *ROLES = sys.argv[1:]
INTERVAL = 0.05
CALL_TIMEOUT = 60
PROTOCOLS = {"group": "classic", "new-group": "consumer"}
COMMON: dict[str, Any] = {"bootstrap.servers": BROKERS} | ({"debug": "broker,metadata,cgrp,eos,topic"} if "DEBUG" in os.environ else {})
COMMON |= json.loads(os.environ.get("LOGIN", "{}"))
READING = COMMON | {"enable.auto.commit": False, "auto.offset.reset": "earliest"}


def say(role: str, kind: str, text: object) -> None:
    os.write(sys.stdout.fileno(), f"{role} {kind} {text}\n".encode())


def poll(role: str, consumer: Consumer) -> list[Message]:
    messages = consumer.consume(1_000, 2 * INTERVAL)
    for error in filter(None, (message.error() for message in messages)):
        if error.code() == KafkaError._FATAL:
            raise KafkaException(error)
        say(role, "error", error)
    return [message for message in messages if not message.error()]


def produce() -> None:
    def delivered(error: KafkaError | None, message: Message) -> None:
        say("producer", *(("error", error) if error else ("done", int(message.value() or b""))))

    producer = Producer(COMMON | {"enable.idempotence": True})
    numbers = itertools.count(int(FIRST))
    while not select.select([sys.stdin], [], [], INTERVAL)[0]:
        for number in itertools.islice(numbers, 4):
            producer.produce(INPUT, str(number), str(number % 16), on_delivery=delivered)
        producer.poll(0)
    producer.flush()


def consume(role: str) -> None:
    consumer = Consumer(READING | {"group.id": f"{NAME}.{role}", "group.protocol": PROTOCOLS[role]})
    consumer.subscribe([INPUT])
    while True:
        if messages := poll(role, consumer):
            for message in messages:
                say(role, "done", int(message.value() or b""))
            try:
                consumer.commit(asynchronous=False)
            except KafkaException as error:
                say(role, "error", error)


def copy(producer: Producer, consumer: Consumer, messages: list[Message]) -> None:
    producer.begin_transaction()
    for message, side in itertools.product(messages, ["left", "right"]):
        producer.produce(f"{NAME}.{side}", message.value(), message.key())
    send_offsets(producer, consumer, CALL_TIMEOUT)
    persistently(lambda: producer.commit_transaction(CALL_TIMEOUT))


def pipe() -> None:
    producer, consumer = Producer(COMMON | {"transactional.id": NAME}), Consumer(READING | {"group.id": f"{NAME}.pipeline"})
    persistently(lambda: producer.init_transactions(CALL_TIMEOUT))
    consumer.subscribe([INPUT])
    while True:
        try:
            if messages := poll("pipeline", consumer):
                copy(producer, consumer, messages)
                say("pipeline", "done", len(messages))
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            say("pipeline", "error", error)
            abort_and_rewind(producer, consumer, CALL_TIMEOUT)


def play(role: str) -> None:
    try:
        if role in PROTOCOLS:
            consume(role)
        else:
            {"producer": produce, "pipeline": pipe}[role]()
        say(role, "ended", "as asked")
    except (KafkaException, SystemError) as error:
        say(role, "ended", error.__cause__ or error)


for wanted in ROLES:
    threading.Thread(target=play, args=[wanted]).start()
