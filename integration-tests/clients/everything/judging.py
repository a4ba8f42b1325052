"""Compares what a cluster holds with what the applications were told. Only what is newer than the cut that Seawall names may be lost."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, TopicPartition
from testkit.checks import expect, expect_once
from testkit.cluster import Cluster
from testkit.history import NO_EFFECT, Audit, Event
from testkit.records import number_in, read_committed, watermarks
from workload import COPIES, GROUPS, KEYS, ORDERS, PARTITIONS, PIPELINE, TABLE, TOPICS, cell, delivery, key_of


def ends(cluster: Cluster) -> dict[int, int]:
    """The high watermark of each partition."""
    consumer = Consumer(cluster.client | {"group.id": "app-reader", "isolation.level": "read_uncommitted"})
    try:
        return {key: watermarks(consumer, TopicPartition(*place), cluster.patience)[1] for place, key in KEYS.items()}
    finally:
        consumer.close()


class Contents:
    """The committed records and offsets of a cluster to which nobody writes."""

    def __init__(self, cluster: Cluster) -> None:
        records = read_committed(cluster.client, TOPICS, cluster.patience)
        self.logs = {key: [it for it in records if key_of(it) == key] for (topic, _), key in KEYS.items() if topic != TABLE}
        self.values = {number_in(it) for log in self.logs.values() for it in log}
        self.table = {int(it.key() or b""): it.value() for it in records if it.topic() == TABLE}
        self.ends = ends(cluster)
        self.compacted = sum(self.ends[KEYS[TABLE, number]] for number in range(PARTITIONS)) - sum(it.topic() == TABLE for it in records)
        self.offsets = {group: cluster.offsets(group, ORDERS) for group in [*GROUPS, PIPELINE]}


def answers(events: list[Event], kind: str) -> Iterator[tuple[Any, Event]]:
    """Each successful request of this kind, with the event of its answer."""
    requests = {it["seq"]: it["body"]["Invoke"] for it in events if kind in it["body"].get("Invoke", ())}
    for event in events:
        if request := requests.get(event["body"].get("Ok", {}).get("of")):
            yield request[kind] if isinstance(request, dict) else request, event


def retract(answer: Event, outcome: str) -> None:
    answer["body"] = {outcome: {"of": answer["body"]["Ok"]["of"], "code": NO_EFFECT}}


def excuse(events: list[Event], rows: list[Event], kept: Contents, cut_ms: float) -> set[int]:
    """Rewrites the histories as if what was acknowledged after the cut, and is gone, had been refused. So the checker still misses all
    that is older, and finds what is torn or comes back. Returns the acknowledged values that are gone, without those of the table."""
    lost: set[int] = set()
    written: dict[int, set[int]] = {}

    def late(history: list[Event], kind: str) -> list[tuple[Any, Event]]:
        return [(request, answer) for request, answer in answers(history, kind) if answer["wall_ns"] >= cut_ms * 1e6]

    for write, _ in answers(events, "Write"):
        written.setdefault(write["transaction"], set()).add(write["value"])
    for request, answer in late(events, "Send") + late(events, "End"):
        if gone := set(request.get("values") or written[request["transaction"]]) - kept.values:
            lost |= gone
            retract(answer, "Fail")
    for _, answer in late(events, "Consume") + late(events, "ReadCommitted"):
        records = answer["body"]["Ok"]["answer"]["Records"]
        records[:] = [record for record in records if record["value"] in kept.values]
    for _, answer in late(events, "CommitOffsets"):
        retract(answer, "Info")
    for request, answer in late(rows, "Send"):
        if (offset := answer["body"]["Ok"]["answer"]["Sent"]["base"]) is None:
            retract(answer, "Info")
        elif offset >= kept.ends[KEYS[TABLE, request["key"] % PARTITIONS]]:
            retract(answer, "Fail")
    return lost


def check_table(rows: list[Event], kept: Contents) -> None:
    """Each row has its last acknowledged value, or a later one whose outcome is unknown."""
    outcomes = {body["of"]: kind for event in rows for kind, body in event["body"].items() if kind != "Invoke"}
    allowed: dict[int, set[bytes | None]] = {}
    for event in rows:
        if (send := event["body"].get("Invoke", {}).get("Send")) and (outcome := outcomes.get(event["seq"])) != "Fail":
            earlier = set() if outcome == "Ok" else allowed.get(send["key"], {None})
            allowed[send["key"]] = earlier | {cell(send["values"][0])}
    found = {row: (kept.table.get(row), allowed.get(row, {None})) for row in allowed.keys() | kept.table.keys()}
    expect("wrong rows, with their value and those allowed", {row: it for row, it in found.items() if it[0] not in it[1]}, {})


def check_offsets(events: list[Event], kept: Contents) -> None:
    """What holds even for groups that have not caught up."""
    orders = [record for key, offset in kept.offsets[PIPELINE].items() for record in kept.logs[key][:offset]]
    copies = [int(record.key() or b"") for number in range(PARTITIONS) for record in kept.logs[KEYS[COPIES, number]]]
    expect_once("the pipeline's output, beside its offsets,", copies, map(number_in, orders))
    least: dict[tuple[str, int], int] = {}
    for commit, answer in answers(events, "CommitOffsets"):
        keys = answer["body"]["Ok"]["answer"]["Committed"]["keys"]
        least |= {(commit["group"], key): offset for key, offset in commit["offsets"] if key in keys}
    found = {(group, key): (offset, kept.offsets[group].get(key, 0), kept.ends[key]) for (group, key), offset in least.items()}
    expect("offsets that are not between the last commit and the end", {at: it for at, it in found.items() if list(it) != sorted(it)}, {})


def judge(checker: str, file: Path, events: list[Event], rows: list[Event], kept: Contents, has_caught_up: bool) -> str:
    audit = Audit(file, events)
    for (topic, _), key in KEYS.items():
        if topic == ORDERS:
            audit.polled(key, [(it.offset() or 0, number_in(it)) for it in kept.logs[key]])
        elif topic != TABLE:
            audit.ok(0, audit.invoke(0, ReadCommittedToEnd={"key": key}), Records=delivery(kept.logs[key]))
    for group, offsets in kept.offsets.items() if has_caught_up else []:
        audit.ok(0, audit.invoke(0, FetchOffsets={"group": group}), Offsets=list(offsets.items()))
        for key in range(PARTITIONS):
            audit.add(0, Subscribed={"group": group, "key": key, "pipeline": group == PIPELINE})
    summary = audit.judge(checker)
    check_table(rows, kept)
    check_offsets(events, kept)
    return summary
