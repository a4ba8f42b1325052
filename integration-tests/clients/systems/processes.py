"""Processes that the tests of this folder share: Java programs with little memory, and a Kafka of one node."""

import argparse
import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient
from testkit.apache import Kafka
from testkit.records import Writer, read_committed, watermarks
from testkit.seawall import Dev

# The programs live briefly, so the optimising compiler would only take the processor from others.
JAVA = ["java", "-Xmx384M", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
LOGGING = """status = warn
appender.console.type = Console
appender.console.name = console
appender.console.target = SYSTEM_ERR
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %d %p %m (%c{1})%n
logger.settings.name = org.apache.kafka.common.config
logger.settings.level = warn
rootLogger.level = info
rootLogger.appenderRef.console.ref = console
"""
PATIENCE = 300  # the longest wait for anything, in seconds
LAST_LINES = 40  # of a log that are printed if a test fails


class Place:
    """A folder for everything that a test starts, and the processes that run in it."""

    def __init__(self, folder, jars, program):
        self.folder = folder
        self.jars = jars  # One folder for each pom.xml.
        self.program = program
        self.processes = []
        self.logging = self.file("log4j2.properties", LOGGING)

    def file(self, name, content):
        path = self.folder / name
        path.write_text(content)
        return path

    def java(self, jars, *arguments):
        """The command that runs a class or a source file with the jars of one pom.xml, such as `kafka`."""
        return [*JAVA, f"-Dlog4j2.configurationFile={self.logging}", "-cp", f"{self.jars / jars}/*", *map(str, arguments)]

    def start(self, name, *command):
        """Starts a process that ends with the test at the latest. What it prints is in the folder."""
        with open(self.folder / f"{name}.log", "a") as log:
            # In a session of its own, so that Ctrl-C leaves it to `stop`.
            process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log, start_new_session=True)
        process.name = name
        self.processes.append(process)
        return process

    def stop(self, process):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        self.processes.remove(process)

    def check(self):
        """Fails if a process has ended by itself."""
        for process in self.processes:
            if process.poll() is not None:
                raise RuntimeError(f"{process.name} ended with {process.returncode}")

    def wait_until(self, what, condition):
        deadline = time.monotonic() + PATIENCE
        while True:
            begin = time.monotonic()
            if condition():
                return
            self.check()
            if time.monotonic() > deadline:
                raise TimeoutError(f"not after {PATIENCE} s: {what}")
            # Some conditions are checked by a Java program, which should not take all of a processor.
            time.sleep(0.1 + time.monotonic() - begin)

    def seawall(self, *options):
        """A cluster for a `with` block, which keeps its leaders while Java programs start beside it. `options` are for `seawall dev`."""
        return Dev(self.program, self.folder / "seawall", "--controllers=1", "-Xmax.inter.dc.rtt.ms=400", *options, logs=self.folder)

    def kafka(self):
        """Starts Apache Kafka with one node and returns its address."""
        kafka = Kafka(self.folder, self.jars / "kafka", nodes=1)
        kafka.options = [*JAVA[1:], f"-Dlog4j2.configurationFile={self.logging}"]
        [process] = kafka.__enter__().processes
        process.name = "kafka"
        self.processes.append(process)
        return kafka.bootstrap

    def admin(self, brokers):
        return AdminClient({"bootstrap.servers": brokers, "log_level": 0})

    def report(self):
        """Prints the ends of all logs."""
        for log in self.folder.glob("*.log"):
            lines = log.read_text(errors="replace").splitlines()
            print(f"\n{log.name}, {len(lines)} lines:", *lines[-LAST_LINES:], sep="\n", file=sys.stderr)


def run(test, description, **more):
    """Calls `test(place, options)` with what the command line names."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--program", type=pathlib.Path, required=True, metavar="FILE", help="the program seawall")
    parser.add_argument("--jars", type=pathlib.Path, required=True, metavar="FOLDER", help="Apache Kafka's jars")
    parser.add_argument("--keep", type=pathlib.Path, metavar="FOLDER", help="put all logs and data there, and leave them")
    for name, (default, text) in more.items():
        parser.add_argument(f"--{name}", type=type(default), default=default, help=f"{text} [{default}]")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # So that everything is stopped.
    folder = options.keep or pathlib.Path(tempfile.mkdtemp(prefix="seawall-systems-"))
    folder.mkdir(parents=True, exist_ok=True)
    place = Place(folder.resolve(), options.jars.resolve(), options.program.resolve())
    begin = time.monotonic()
    try:
        test(place, options)
    except BaseException:
        place.report()
        raise
    finally:
        for process in list(place.processes):
            place.stop(process)
        if not options.keep:
            shutil.rmtree(folder)
    print(f"done after {time.monotonic() - begin:.0f} s")


def create_topics(admin, *topics):
    for created in admin.create_topics(list(topics)).values():
        created.result()


def write(brokers, topic, records):
    """Writes records, given as arguments of `Producer.produce`, and waits until all are acknowledged."""
    writer = Writer(brokers)
    for record in records:
        writer.write(topic, **{"partition": -1, "value": None, **record})
    writer.flush()


def ends(brokers, topic):
    """The first and the next offset of each partition, as readers of committed records see them."""
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "unused", "log_level": 2, "isolation.level": "read_committed"})
    try:
        partitions = consumer.list_topics(topic, timeout=PATIENCE).topics[topic].partitions
        return {number: watermarks(consumer, TopicPartition(topic, number), PATIENCE) for number in partitions}
    finally:
        consumer.close()


def read_all(brokers, topic):
    """All committed records of a topic up to its present end, those of a partition in order."""
    return read_committed({"bootstrap.servers": brokers, "log_level": 2}, [topic], PATIENCE)


def consume(brokers, group, topics, count):
    """Reads so many records as a member of a group, commits their offsets and leaves."""
    settings = {"group.id": group, "log_level": 2, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": brokers, **settings})
    consumer.subscribe(topics)
    records = []
    deadline = time.monotonic() + PATIENCE
    while len(records) < count:
        if time.monotonic() > deadline:
            raise TimeoutError(f"the group {group} got {len(records)} of {count} records in {PATIENCE} s")
        records += [message for message in consumer.consume(min(10_000, count - len(records)), 0.2) if message.error() is None]
    if records:
        consumer.commit(asynchronous=False)
    consumer.close()
    return records


def committed(admin, group):
    """The committed offsets of a group: {(topic, partition): offset}."""
    offsets = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result().topic_partitions
    return {(each.topic, each.partition): each.offset for each in offsets}
