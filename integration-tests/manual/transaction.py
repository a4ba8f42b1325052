"""Leaves a transaction open, which no command of Seawall does. It speaks the oldest versions of Kafka's requests, which need no library."""

import socket
import struct
import time

PRODUCE, FIND_COORDINATOR, INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN = 0, 10, 22, 24
TIMEOUT_MS = 900_000
TRANSACTIONAL = 0x10


class Refused(Exception):
    """A broker has answered with an error code."""


def string(text: str) -> bytes:
    return struct.pack(">h", len(text.encode())) + text.encode()


def call(broker: tuple[str, int], key: int, version: int, body: bytes) -> bytes:
    request = struct.pack(">hhi", key, version, 0) + string("manual") + body
    with socket.create_connection(broker, timeout=10) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return answers.read(int.from_bytes(answers.read(4)))[4:]


def check(request: str, error_code: bytes) -> None:
    if code := int.from_bytes(error_code, signed=True):
        raise Refused(f"{request} got error {code}")


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def batch(producer: bytes) -> bytes:
    """A transactional batch of one record without a key. `producer` is the id and the epoch."""
    value, now = b"unfinished", int(time.time() * 1000)
    # Lengths are zigzag varints: 2 * n in one byte, and 1 for the missing key.
    record = bytes([0, 0, 0, 1, 2 * len(value)]) + value + bytes([0])
    checked = struct.pack(">hiqq", TRANSACTIONAL, 0, now, now) + producer + struct.pack(">iiB", 0, 1, 2 * len(record)) + record
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def leave_open(transactional_id: str, topic: str, brokers: list[tuple[str, int]]) -> None:
    """Writes one record to partition 0 of the topic, whose leader is one of `brokers`."""
    name, partition = string(transactional_id), struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, 0)
    answer = call(brokers[0], FIND_COORDINATOR, 1, name + b"\x01")
    check("FindCoordinator", answer[4:6])
    host_at = 8 + max(int.from_bytes(answer[6:8], signed=True), 0) + 6
    coordinator = answer[host_at:-4].decode(), int.from_bytes(answer[-4:])
    answer = call(coordinator, INIT_PRODUCER_ID, 0, name + struct.pack(">i", TIMEOUT_MS))
    check("InitProducerId", answer[4:6])
    producer = answer[6:16]
    check("AddPartitionsToTxn", call(coordinator, ADD_PARTITIONS_TO_TXN, 0, name + producer + partition)[-2:])
    records = batch(producer)
    request = name + struct.pack(">hi", -1, 5000) + partition + struct.pack(">i", len(records)) + records
    # The answer repeats the topic and the partition in front of the error code.
    codes = (call(broker, PRODUCE, 3, request)[len(partition) :][:2] for broker in brokers)
    if not any(code == bytes(2) for code in codes):
        raise Refused(f"no broker has accepted a record for {topic}/0")
