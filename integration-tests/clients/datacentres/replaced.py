"""Asks for a partition's end where the leader has no lease: first one that has been replaced, then one that has not."""

import time
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, TopicPartition
from testkit.checks import expect, wait_for
from testkit.network import APPLICATIONS
from testkit.sites import CLIENT_PORT, Node, Sites

TOPIC = "orders"
RECORDS = b"record\n" * 10
GOAL_SECONDS = 1


def bootstrap(brokers: list[Node]) -> list[str]:
    return [f"{broker.address}:{CLIENT_PORT}" for broker in brokers]


def reader(broker: Node) -> Consumer:
    return Consumer({"bootstrap.servers": bootstrap([broker])[0], "group.id": "reader", "enable.auto.commit": False, "log_level": 0})


def end(consumer: Consumer) -> int | None:
    try:
        offsets = consumer.get_watermark_offsets(TopicPartition(TOPIC, 0), timeout=5)
    except KafkaException:
        return None
    return offsets[1] if offsets else None


def replaced_leader(cluster: Sites) -> dict[str, tuple[float, float]]:
    cluster.command(f"topic create {TOPIC} --partitions 1")
    cluster.command(f"produce {TOPIC}", stdin=RECORDS)
    old = cluster.brokers[cluster.leaders(TOPIC)[0] - 1]
    others = [broker for broker in cluster.brokers if broker is not old]
    cluster.network.cut([old.address], [node.address for node in cluster.controllers + others])
    cluster.connect_to(bootstrap(others))
    cluster.wait("another broker leads", lambda: cluster.partitions()[TOPIC][0].leader not in (old.id, -1))
    cluster.command(f"produce {TOPIC}", stdin=RECORDS)
    cluster.network.cut([APPLICATIONS], [broker.address for broker in others])
    with closing(reader(old)) as consumer:
        expect("the end at the replaced leader", end(consumer), None)
        cluster.network.heal()
        expect("the end once the client can find the successor", cluster.wait("the end is listed", lambda: end(consumer)), 20)

    wait_for("the cluster is healthy again", 120, lambda: cluster.attempt("cluster health").returncode == 0, 0.5)
    cluster.kill(cluster.controllers)
    cluster.wait("the leases have ended", lambda: "reads go on for" in str(cluster.health()))
    with closing(reader(old)) as consumer:
        began = time.monotonic()
        expect("the end without controllers", end(consumer), 20)
        return {"end offset without controllers": (time.monotonic() - began, GOAL_SECONDS)}
