"""Calls librdkafka directly. The classes of confluent-kafka need more processor time for small records than the brokers do; here one call
sends or receives thousands of records."""

import ctypes
import functools
import glob
import os
import pathlib
import subprocess
import tempfile
import time

import confluent_kafka

PRODUCER, CONSUMER = 0, 1
ANY_PARTITION = -1
FROM_START = -2
WAIT_IF_FULL = 4  # RD_KAFKA_MSG_F_BLOCK
DELIVERIES = 1  # RD_KAFKA_EVENT_DR
TIMEOUT_MS = 60_000
BATCH = 1_000


class Message(ctypes.Structure):
    """rd_kafka_message_t"""

    _fields_ = [
        ("error", ctypes.c_int),
        ("topic", ctypes.c_void_p),
        ("partition", ctypes.c_int32),
        ("payload", ctypes.c_void_p),
        ("size", ctypes.c_size_t),
        ("key", ctypes.c_void_p),
        ("key_size", ctypes.c_size_t),
        ("offset", ctypes.c_int64),
        ("private", ctypes.c_void_p),
    ]


def load():
    [path] = glob.glob(os.path.dirname(confluent_kafka.__file__) + ".libs/librdkafka*")
    library = ctypes.CDLL(path)
    pointer, number, text, size = ctypes.c_void_p, ctypes.c_int, ctypes.c_char_p, ctypes.c_size_t
    for name, result, arguments in [
        ("conf_new", pointer, []),
        ("conf_set", number, [pointer, text, text, text, size]),
        ("conf_set_events", None, [pointer, number]),
        ("new", pointer, [number, pointer, text, size]),
        ("destroy", None, [pointer]),
        ("topic_new", pointer, [pointer, text, pointer]),
        ("topic_destroy", None, [pointer]),
        ("produce_batch", number, [pointer, ctypes.c_int32, number, pointer, number]),
        ("flush", number, [pointer, number]),
        ("err2str", text, [number]),
        ("queue_new", pointer, [pointer]),
        ("queue_get_main", pointer, [pointer]),
        ("queue_poll", pointer, [pointer, number]),
        ("queue_destroy", None, [pointer]),
        ("event_message_next", ctypes.POINTER(Message), [pointer]),
        ("event_destroy", None, [pointer]),
        ("consume_start_queue", number, [pointer, ctypes.c_int32, ctypes.c_int64, pointer]),
        ("consume_callback_queue", number, [pointer, number, pointer, pointer]),
        ("consume_stop", number, [pointer, ctypes.c_int32]),
        ("init_transactions", pointer, [pointer, number]),
        ("begin_transaction", pointer, [pointer]),
        ("commit_transaction", pointer, [pointer, number]),
        ("error_string", text, [pointer]),
    ]:
        function = getattr(library, f"rd_kafka_{name}")
        function.restype, function.argtypes = result, arguments
    return library


LIBRARY = load()


class Client:
    """A producer or consumer for one topic, with default settings apart from these."""

    def __init__(self, kind, brokers, topic, settings):
        error = ctypes.create_string_buffer(512)
        config = LIBRARY.rd_kafka_conf_new()
        LIBRARY.rd_kafka_conf_set_events(config, DELIVERIES if kind == PRODUCER else 0)
        for key, value in {"bootstrap.servers": brokers, **settings}.items():
            if LIBRARY.rd_kafka_conf_set(config, key.encode(), value.encode(), error, len(error)) != 0:
                raise RuntimeError(error.value.decode())
        self.handle = LIBRARY.rd_kafka_new(kind, config, error, len(error))
        if not self.handle:
            raise RuntimeError(error.value.decode())
        self.topic = LIBRARY.rd_kafka_topic_new(self.handle, topic.encode(), None)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        LIBRARY.rd_kafka_topic_destroy(self.topic)
        LIBRARY.rd_kafka_destroy(self.handle)


def wait_delivered(producer):
    """Waits until all records are acknowledged."""
    late = LIBRARY.rd_kafka_flush(producer.handle, TIMEOUT_MS)
    main = LIBRARY.rd_kafka_queue_get_main(producer.handle)
    event = LIBRARY.rd_kafka_queue_poll(main, 0)  # There are only events for records that failed.
    if event:
        late = LIBRARY.rd_kafka_event_message_next(event).contents.error
        LIBRARY.rd_kafka_event_destroy(event)
    LIBRARY.rd_kafka_queue_destroy(main)
    if late:
        raise RuntimeError(f"records were not delivered: {LIBRARY.rd_kafka_err2str(late).decode()}")


class Batch:
    """Records of the same size."""

    def __init__(self, size):
        self.payload = ctypes.create_string_buffer(os.urandom(size), size)
        record = {"payload": ctypes.addressof(self.payload), "size": size}
        self.messages = (Message * BATCH)(*[Message(**record) for _ in range(BATCH)])

    def send(self, producer, count=BATCH):
        if LIBRARY.rd_kafka_produce_batch(producer.topic, ANY_PARTITION, WAIT_IF_FULL, self.messages, count) != count:
            raise RuntimeError("librdkafka refused a record")


def write(brokers, topic, size, seconds):
    """Writes records as fast as possible. Returns their number, and the seconds until all were acknowledged."""
    batch = Batch(size)
    with Client(PRODUCER, brokers, topic, {"delivery.report.only.error": "true"}) as producer:
        batch.send(producer, 1)  # Connects.
        wait_delivered(producer)
        records, begin = 0, time.monotonic()
        while time.monotonic() < begin + seconds:
            batch.send(producer)
            records += BATCH
        wait_delivered(producer)
        return records, time.monotonic() - begin


def transact(brokers, topic, name, size, count, seconds):
    """Writes so many records in each transaction, one after the other. Returns how many seconds each has taken."""
    batch, durations = Batch(size), []
    with Client(PRODUCER, brokers, topic, {"delivery.report.only.error": "true", "transactional.id": name}) as producer:

        def do(step, *arguments):
            error = getattr(LIBRARY, f"rd_kafka_{step}")(producer.handle, *arguments)
            if error:
                raise RuntimeError(f"{step}: {LIBRARY.rd_kafka_error_string(error).decode()}")

        do("init_transactions", TIMEOUT_MS)
        end = None
        while end is None or time.monotonic() < end:
            begin = time.monotonic()
            do("begin_transaction")
            batch.send(producer, count)
            do("commit_transaction", TIMEOUT_MS)
            if end is None:
                end = time.monotonic() + seconds  # The first one has connected.
            else:
                durations.append(time.monotonic() - begin)
    return durations


class Total(ctypes.Structure):
    """What `count` in count.c has seen."""

    _fields_ = [("records", ctypes.c_int64), ("bytes", ctypes.c_int64), ("error", ctypes.c_int)]


@functools.cache
def compile_count():
    with tempfile.TemporaryDirectory() as folder:
        library = f"{folder}/count.so"
        subprocess.run(["cc", "-std=c23", "-O2", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("count.c")], check=True)
        return ctypes.CDLL(library).count


def read(brokers, topic, partitions, records, start=FROM_START):
    """Reads a topic with that many records from its start. Returns the bytes that followed the first answer, and how long they took."""
    count, total = compile_count(), Total()
    with Client(CONSUMER, brokers, topic, {}) as consumer:
        queue = LIBRARY.rd_kafka_queue_new(consumer.handle)
        for partition in range(partitions):
            LIBRARY.rd_kafka_consume_start_queue(consumer.topic, partition, start, queue)
        first = begin = 0
        while total.records < records:
            received = LIBRARY.rd_kafka_consume_callback_queue(queue, TIMEOUT_MS, count, ctypes.byref(total))
            if received <= 0 or total.error:
                reason = LIBRARY.rd_kafka_err2str(total.error).decode() if total.error else "no more came"
                raise RuntimeError(f"read {total.records} of {records} records: {reason}")
            if total.records and not first:
                first, begin = total.bytes, time.monotonic()
        elapsed = time.monotonic() - begin
        for partition in range(partitions):
            LIBRARY.rd_kafka_consume_stop(consumer.topic, partition)
        LIBRARY.rd_kafka_queue_destroy(queue)
        return total.bytes - first, elapsed
