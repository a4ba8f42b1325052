"""Writes numbered records, and has them copied from topic to topic in transactions, by one client after the other. All the time
something is killed with SIGKILL and started again: a broker, the coordinator of the transactions or of the group, a controller, or a
copying program. Fails unless everybody who reads committed records, also while that happens, gets each record exactly once."""

import argparse
import collections
import itertools
import math
import pathlib
import random
import subprocess
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from testkit.cluster import PARTITIONS, coordinating_partition
from testkit.records import watermarks
from testkit.report import scratch
from testkit.seawall import Dev

HERE = pathlib.Path(__file__).parent
STEP = 0.02  # Seconds between two turns of the writer.
PROGRAMS = 2  # that copy from one topic to the next
DOWN = 2  # For how many seconds a node or program is gone, at most.
PATIENCE = 120  # for the last records
# How many seconds after the death of a member its group gives its partitions to others.
SESSIONS = {"librdkafka": 6, "java": 6, "seawall": 45}


class Writer(threading.Thread):
    """Writes numbers from 0 on, so many a second."""

    def __init__(self, brokers, topic, count, rate):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": brokers, "log_level": 2, "enable.idempotence": True})
        self.topic = topic
        self.count = count
        self.rate = rate
        self.failures = []

    def delivered(self, error, _message):
        if error is not None:
            self.failures.append(str(error))

    def run(self):
        begin = time.monotonic()
        for number in range(self.count):
            if number % max(1, int(self.rate * STEP)) == 0:
                self.producer.poll(0)
                while (rest := begin + number / self.rate - time.monotonic()) > 0:
                    self.producer.poll(rest)
            self.producer.produce(self.topic, str(number), str(number), on_delivery=self.delivered)
        left = self.producer.flush(PATIENCE)
        if left:
            self.failures.append(f"{left} records were not acknowledged")


class Reader:
    """Reads the committed records of a topic whose values are numbers times a factor, and counts how often each comes."""

    def __init__(self, brokers, topic, factor, count):
        common = {"bootstrap.servers": brokers, "log_level": 2, "group.id": "none", "enable.auto.commit": False}
        self.consumer = Consumer(common | {"isolation.level": "read_committed", "enable.partition.eof": True})
        self.consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
        self.anything = Consumer(common | {"isolation.level": "read_uncommitted"})
        self.topic = topic
        self.factor = factor
        self.times = bytearray(count)
        self.sum = 0
        self.read = 0
        self.wrong = []  # Descriptions of records that nobody wrote like this.
        self.ends = dict.fromkeys(range(PARTITIONS), 0)  # Up to where partitions were read when nothing more was there.
        self.last_read = time.monotonic()

    def poll(self):
        for message in self.consumer.consume(10_000, 0.1):
            if message.error() is None:
                value = int(message.value())
                number = value // self.factor
                if value % self.factor or message.key() != str(number).encode():
                    self.wrong.append(f"{self.topic} has the value {value} with the key {message.key()}")
                    continue
                self.times[number] = min(255, self.times[number] + 1)
                self.sum += number
                self.read += 1
                self.last_read = time.monotonic()
            elif message.error().code() == KafkaError._PARTITION_EOF:
                self.ends[message.partition()] = message.offset()

    def has_all(self):
        return 0 not in self.times

    def is_at_end(self):
        """Whether committed records were read up to the last offset there is. Otherwise a transaction has not ended."""
        partitions = [TopicPartition(self.topic, partition) for partition in self.ends]
        return all(watermarks(self.anything, each, PATIENCE)[1] <= self.ends[each.partition] for each in partitions)

    def read_all(self):
        """Returns whether it came to the end."""
        deadline = time.monotonic() + PATIENCE
        while not self.is_at_end():
            if time.monotonic() > deadline:
                return False
            for _ in range(10):
                self.poll()
        return True

    def report(self, when):
        """Prints what it has read. Returns whether that was everything, once."""
        count = len(self.times)
        missing, twice = self.times.count(0), count - self.times.count(0) - self.times.count(1)
        is_right = (self.read, self.sum, missing, twice, self.wrong) == (count, count * (count - 1) // 2, 0, 0, [])
        print(f"{self.topic}, read {when}: {self.read} records with the sum {self.sum}; {missing} missing, {twice} more than once")
        for text in self.wrong[:3]:
            print(text)
        return is_right


class Copier:
    """A program that copies, and is started again whenever it ends."""

    def __init__(self, client, command, brokers, source, target, number):
        self.session = SESSIONS[client]
        self.source = source
        self.name = f"{target}-{number}"
        self.command = [*command, brokers, source, target, self.name]
        self.starts = 0
        self.died = -math.inf
        self.gave_up = 0
        self.start()

    def start(self):
        # Most of the time it is a static member, whose partitions wait for it. Others take them over after the end of its session. Under the
        # consumer protocol a static member has to wait for that, too, so there it is none.
        self.starts += 1
        instance = [] if self.starts % 4 == 0 or self.session > 6 else [self.name]
        self.process = subprocess.Popen([*self.command, *instance], stdin=subprocess.PIPE)

    def watch(self):
        """Starts it again if it has given up."""
        if self.process.poll() is not None:
            self.gave_up += 1
            self.died = time.monotonic()
            self.start()

    def kill(self):
        self.died = time.monotonic()
        self.process.kill()
        self.process.wait()

    def end(self):
        self.process.stdin.close()
        if self.process.wait(PATIENCE) != 0:
            print(f"{self.name} could not end its last transaction")


class Faults:
    """Kills one thing after the other."""

    def __init__(self, cluster, copiers):
        self.cluster = cluster
        self.copiers = copiers
        self.counts = collections.Counter()
        nodes = {
            "a coordinator of transactions": lambda: self.coordinator("__transaction_state", random.choice(copiers).name),
            "a controller": lambda: f"controller-{random.randint(1, 3)}",
            "a coordinator of groups": lambda: self.coordinator("__consumer_offsets", random.choice(copiers).source),
            "a broker": lambda: f"broker-{random.randint(1, 3)}",
        }
        self.nodes = itertools.cycle(nodes.items())

    def coordinator(self, topic, name):
        def leader():
            leaders = self.cluster.leaders(topic)
            return max(0, leaders[coordinating_partition(name, len(leaders))])

        return f"broker-{self.cluster.wait(f'{name} has a coordinator', leader)}"

    def quiet_for(self, sessions):
        """The copiers in whose groups no member has died for so many sessions."""
        busy = {copier.source for copier in self.copiers if time.monotonic() < copier.died + sessions * copier.session}
        return [copier for copier in self.copiers if copier.source not in busy]

    def next(self):
        if ready := self.quiet_for(1.5):
            kind, copier = "a copying program", random.choice(ready)
            copier.kill()
            time.sleep(random.uniform(0, DOWN))
            copier.start()
        else:
            kind, choose = next(self.nodes)
            node, noticed = choose(), self.quiet_for(1)
            # A new coordinator gives dead members another session. If that went on, nobody would ever get their partitions.
            if any(node == self.coordinator("__consumer_offsets", copier.source) for copier in self.copiers if copier not in noticed):
                return
            self.cluster.dev("kill", node)
            time.sleep(random.uniform(0, DOWN))
            self.cluster.dev("start", node)
        self.counts[kind] += 1


def run(cluster, options):
    """Returns whether every record came through once."""
    clients = {
        "librdkafka": [sys.executable, HERE / "copier.py"],
        "java": ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-cp", f"{options.java}/*:{options.java}", "Copier"],
        "seawall": [options.copier or options.program.with_name("seawall-copier")],
    }
    topics = ["numbers", *(f"by-{client}" for client in options.clients)]
    for topic in topics:
        cluster.create_topic(topic)
    writer = Writer(cluster.bootstrap, topics[0], options.records, options.rate)
    copiers = []
    for client, source, target in zip(options.clients, topics, topics[1:]):
        copiers += [Copier(client, clients[client], cluster.bootstrap, source, target, number) for number in range(PROGRAMS)]
    readers = [Reader(cluster.bootstrap, topic, 2 ** (place + 1), options.records) for place, topic in enumerate(topics[1:])]
    try:
        return watch(cluster, writer, copiers, readers)
    finally:
        for copier in copiers:
            copier.kill()


def watch(cluster, writer, copiers, readers):
    faults = Faults(cluster, copiers)

    def read():
        while not is_over.is_set():
            for reader in readers:
                reader.poll()

    is_over = threading.Event()
    reading = threading.Thread(target=read, daemon=True)
    reading.start()
    writer.start()
    begin = time.monotonic()
    cluster.wait("the first records have come through", lambda: all(reader.read for reader in readers))
    while writer.is_alive() or not faults.counts:
        faults.next()
        for copier in copiers:
            copier.watch()
    written = time.monotonic()
    while not all(reader.has_all() for reader in readers):
        for copier in copiers:
            copier.watch()
        if time.monotonic() > max(written, *(reader.last_read for reader in readers)) + PATIENCE:
            break
        time.sleep(0.1)
    done = time.monotonic()
    for copier in copiers:
        copier.end()
    is_over.set()
    reading.join()
    print(f"\n{writer.count} records in {done - begin:.0f} s, the last ones {done - written:.1f} s after they were written. Killed:")
    for kind, count in faults.counts.items():
        print(f"  {count} times {kind}")
    for copier in copiers:
        print(f"{copier.name} was started {copier.starts} times; {copier.gave_up} times it had given up")
    are_right = not writer.failures
    for failure in writer.failures[:3]:
        print(failure)
    for reader in readers:
        again = Reader(cluster.bootstrap, reader.topic, reader.factor, len(reader.times))
        for each, when in [(reader, "meanwhile"), (again, "afterwards")]:
            if not each.read_all():
                print(f"{each.topic}: a transaction has not ended; read up to {each.ends}")
                are_right = False
            are_right &= each.report(when)
    return are_right


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=1_000_000, help="how many are written [default: 1000000]")
    parser.add_argument("--rate", type=int, default=5_000, help="how many of them in a second: things are killed until all are written [default: 5000]")
    parser.add_argument("--quick", action="store_const", dest="records", const=75_000, help="75000 records, which takes about half a minute")
    parser.add_argument("--clients", nargs="+", choices=SESSIONS, default=list(SESSIONS), help="who copies, in this order [default: all]")
    parser.add_argument("--program", type=pathlib.Path, required=True, metavar="FILE", help="the program seawall")
    parser.add_argument("--copier", type=pathlib.Path, metavar="FILE", help="the program seawall-copier [default: the one beside seawall]")
    parser.add_argument("--dev", action="append", default=[], metavar="OPTION", help="an option of `seawall dev`, such as --dev=--port-base=20000")
    parser.add_argument("--java", type=pathlib.Path, required=True, metavar="DIR", help="the classes for Java")
    options = parser.parse_args()
    with scratch("exactly-once") as folder, Dev(options.program, folder, *options.dev) as cluster:
        passed = run(cluster, options)
    sys.exit(0 if passed else "\nexactly-once: records were lost or repeated")


if __name__ == "__main__":
    main()
