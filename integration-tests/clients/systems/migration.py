"""Follows docs/migrate-with-mirrormaker.md with its own commands: three groups and a producer move from a running Kafka to Seawall and back.
Fails if a group misses a record, or if one for which the producer paused reads a record again."""

import collections
import contextlib
import os
import pathlib
import re
import shlex
import signal
import socket
import subprocess
import sys
import threading

import processes
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from testkit.cluster import free_ports

WITH_LINK, WITH_MIRRORMAKER = (pathlib.Path(__file__).parents[3] / f"docs/migrate-{name}.md" for name in ("from-kafka", "with-mirrormaker"))
TOPICS = {"orders": 4, "payments": 2}  # with their numbers of partitions
INTERVAL = 0.01  # between the records that are written during the migration
# Kafka's scripts that the guide uses: the jars and the class of each.
SCRIPTS = {
    "connect-mirror-maker": ("connect", "org.apache.kafka.connect.mirror.MirrorMaker"),
    "kafka-consumer-groups": ("kafka", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
    "kafka-jmx": ("kafka", "org.apache.kafka.tools.JmxTool"),
}
JMX = "-Dcom.sun.management.jmxremote."
JMX_OPTIONS = f"${{JMX_PORT:+{JMX}port=$JMX_PORT {JMX}rmi.port=$JMX_PORT {JMX}authenticate=false {JMX}ssl=false}} $KAFKA_OPTS"


def commands_in(section):
    """The blocks that name no language. The others show output or files."""
    return [text for language, text in re.findall(r"^```(\w*)\n(.*?)^```", section, re.DOTALL | re.MULTILINE) if not language]


class Guide:
    """The commands of a guide, by heading. They run as they are, apart from addresses and the group's name.

    The two pages refer to each other. Where both have a heading, that of `page` counts."""

    def __init__(self, page, place, kafka, seawall):
        self.place = place
        self.addresses = {"kafka-1:9092": kafka, "seawall-1:9092": seawall, "9999": str(free_ports(10))}
        pages = [each.read_text() for each in (WITH_LINK, WITH_MIRRORMAKER, page)]
        sections = [section for text in pages for section in re.split(r"^##+ ", text, flags=re.MULTILINE)[1:]]
        self.blocks = {section.partition("\n")[0]: commands_in(section) for section in sections}
        (place.folder / "bin").mkdir()
        for name, (jars, main) in SCRIPTS.items():
            command = place.java(jars, main)
            script = place.file(f"bin/{name}.sh", f'#!/bin/sh\nexec {command[0]} {JMX_OPTIONS} {shlex.join(command[1:])} "$@"\n')
            script.chmod(0o755)
        (place.folder / "bin/seawall").symlink_to(place.program.resolve())
        # The file that Kafka runs with, and a retention that differs from the default of both systems.
        place.file("server.properties", (place.folder / "kafka-1.properties").read_text() + "log.retention.hours=-1\n")

    def run(self, heading, group=""):
        [block] = self.blocks[heading]
        [addresses] = self.blocks["What you need"]
        commands = 'PATH="$PWD/bin:$PATH"\n' + addresses + block.replace("GROUP", group)
        for written, real in self.addresses.items():
            commands = commands.replace(written, real)
        with open(self.place.folder / "guide.log", "a") as log:
            options = {"cwd": self.place.folder, "stdout": subprocess.PIPE, "stderr": log, "text": True, "start_new_session": True}
            return subprocess.run(["bash", "-ec", commands], check=True, **options).stdout

    def kill_mirror(self):
        pid = self.place.folder / "mirror.pid"
        if pid.exists():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid.read_text()), signal.SIGKILL)

    def lag(self, directions=2):
        """How many records MirrorMaker still has to copy, or None as long as that is not known for all partitions."""
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", int(self.addresses["9999"]))):
                return None  # MirrorMaker is not listening yet.
        try:
            lags = re.findall(r"topic=(?:orders|payments),partition=\d+:records-lag=(.*)", self.run("Check the lag"))
        except subprocess.CalledProcessError:
            return None
        return sum(map(float, lags)) if len(lags) == directions * sum(TOPICS.values()) else None

    def offsets(self, group):
        """The committed offsets and the lags of a group on Kafka and on Seawall, by partition."""
        tables = re.split(r"^GROUP .*$", self.run("Move consumers", group), flags=re.MULTILINE)[1:]
        rows = [[line.split() for line in table.splitlines() if line.startswith(f"{group} ")] for table in tables]
        return [{(row[1], row[2]): (row[3], row[5]) for row in side if row[3] != "-"} for side in rows]


class Writer(threading.Thread):
    """A producer that writes numbered records without a pause, and can be started with another address."""

    def __init__(self, brokers, begin):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": brokers, "log_level": 2, "enable.idempotence": True})
        self.next = begin
        self.is_over = threading.Event()
        self.is_paused = threading.Event()
        self.start()

    def run(self):
        topics = list(TOPICS)
        while not self.is_over.wait(INTERVAL):
            if self.is_paused.is_set():
                continue
            self.producer.produce(topics[self.next % len(topics)], str(self.next))
            self.next += 1
            self.producer.poll(0)

    def end(self):
        """Returns the number of the next record."""
        self.is_over.set()
        self.join()
        if self.producer.flush(processes.PATIENCE):
            raise RuntimeError("records were not written")
        return self.next


class Member(threading.Thread):
    """The only member of a group. It adds what it reads to `read`, and reads no more than `limit` records."""

    def __init__(self, brokers, group, read, limit):
        super().__init__(daemon=True)
        reading = {"auto.offset.reset": "earliest", "enable.auto.commit": False}
        self.consumer = Consumer({"bootstrap.servers": brokers, "group.id": group, "log_level": 2} | reading)
        self.consumer.subscribe(list(TOPICS))
        self.read = read
        self.left = limit
        self.is_over = threading.Event()
        self.start()

    def run(self):
        while self.left > 0 and not self.is_over.is_set():
            messages = [message for message in self.consumer.consume(min(10_000, self.left), 0.1) if message.error() is None]
            for message in messages:
                self.read[message.topic(), message.partition()].append(int(message.value()))
            if messages:
                self.left -= len(messages)
                self.consumer.commit(asynchronous=False)
        self.consumer.close()

    def end(self):
        self.is_over.set()
        self.join()


class Group:
    def __init__(self, name, brokers, needs_pause=False, limit=sys.maxsize):
        self.name = name
        self.needs_pause = needs_pause  # of the producer while the group moves
        self.read = collections.defaultdict(list)  # Numbers of records by partition.
        self.member = Member(brokers, name, self.read, limit)

    def move(self, place, guide, brokers, writer):
        """The steps below "Move consumers"."""
        if self.needs_pause:
            writer.is_paused.set()
            place.wait_until(f"{self.name} has read everything", lambda: self.count() == writer.next)
        self.member.end()
        seen = []

        def have_arrived():
            both = guide.offsets(self.name)
            if len(both) < 2:
                return False  # One side does not know the group yet.
            seen.append([{partition: offset for partition, (offset, _) in side.items()} for side in both])
            if self.needs_pause:
                return all(lag == "0" for side in both for _, lag in side.values()) and both[0].keys() == both[1].keys()
            return seen[-2:] == [seen[-1]] * 2 and seen[-1][0].keys() == seen[-1][1].keys()

        place.wait_until(f"the offsets of {self.name} arrive", have_arrived)
        self.member = Member(brokers, self.name, self.read, sys.maxsize)
        writer.is_paused.clear()

    def count(self):
        return len(set().union(*self.read.values()))

    def check(self, written):
        """Prints what the group got, and returns whether that is right."""
        again = sum(map(len, self.read.values())) - self.count()
        in_order = all(numbers == sorted(numbers) for numbers in self.read.values())
        print(f"{self.name}: {written - self.count()} of {written} records missed, {again} read again")
        return self.count() == written and (not self.needs_pause or (again == 0 and in_order))


def check_retention(admin: AdminClient) -> None:
    """The copies of topics keep their records for ever, as server.properties says."""
    for topic, configs in admin.describe_configs([ConfigResource("topic", name) for name in TOPICS]).items():
        if (retention := configs.result()["retention.ms"].value) != "-1":
            raise SystemExit(f"migration: {topic.name} has retention.ms={retention} on Seawall")


def filled_kafka(place, records):
    kafka = place.kafka()
    processes.create_topics(place.admin(kafka), *(NewTopic(name, partitions) for name, partitions in TOPICS.items()))
    names = list(TOPICS)
    for number, name in enumerate(names):
        processes.write(kafka, name, ({"value": str(each)} for each in range(number, records, len(names))))
    return kafka


def test(place, options):
    kafka = filled_kafka(place, options.records)
    writer = Writer(kafka, options.records)
    with place.seawall() as cluster:
        guide = Guide(WITH_MIRRORMAKER, place, kafka, cluster.bootstrap)
        groups = [Group("billing", kafka), Group("audit", kafka, needs_pause=True), Group("reports", kafka, limit=options.records // 3)]
        try:
            guide.run("Import the settings")
            guide.run("Start mirroring")
            for brokers in (cluster.bootstrap, kafka):
                # A producer's records of one second may be under way.
                place.wait_until("the lag is small", lambda: (lag := guide.lag()) is not None and lag < 1 / INTERVAL)
                for group in groups:
                    group.move(place, guide, brokers, writer)
                written = writer.end()
                place.wait_until("there is no lag", lambda: guide.lag() == 0)
                writer = Writer(brokers, written)
                place.wait_until("all groups go on", lambda: all(group.count() > written for group in groups))
                print(f"three groups and a producer work with {'Kafka again' if brokers == kafka else 'Seawall'}")
            check_retention(place.admin(cluster.bootstrap))
            written = writer.end()
            place.wait_until("all is read", lambda: all(group.count() == written for group in groups))
        finally:
            guide.kill_mirror()
            for group in groups:
                group.member.end()
    if not all([group.check(written) for group in groups]):
        raise SystemExit("migration: records were missed, or repeated although the producer had paused")


if __name__ == "__main__":
    processes.run(test, __doc__, records=(20_000, "how many records Kafka has at first"))
