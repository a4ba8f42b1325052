"""What is measured. Each function takes a running cluster and returns figures by name. Clients have their default settings unless a comment
says otherwise."""

import os
import re
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import librdkafka
from confluent_kafka import Producer
from testkit.apache import TOOL_OPTIONS, Kafka, java
from testkit.cluster import PARTITIONS
from testkit.seawall import crash
from testkit.usage import cpu_seconds, machine_seconds, memory_mib

LARGE, SMALL = 1024, 100
LATENCY_RATE = 1_000
PRODUCERS, PER_TRANSACTION = 4, 100
FAILOVER_RATE = 50
FAILOVER_TIMEOUT = 60
# Bytes a second that each broker takes from a client, which wants to write as much as it can: more than 100 times that.
QUOTA, QUOTA_TURNS, ACL_TURNS, GREEDY = 500_000, 5, 15, "greedy"
WRITE_ALL = """
import sys
from confluent_kafka import Producer
brokers, topic, name = sys.argv[1:]
producer, payload = Producer({"bootstrap.servers": brokers, "client.id": name, "log_level": 2}), bytes(1024)
while True:
    try:
        producer.produce(topic, payload)
    except BufferError:
        producer.poll(0.01)
"""


def metered(cluster, work, *arguments):
    """Does some work on an idle disk. Returns its result, the CPU-seconds of the servers, and the share of the machine that others used."""
    os.sync()
    pids = cluster.pids()

    def now():
        return time.monotonic(), cpu_seconds(pids), sum(os.times()[:4]), sum(machine_seconds())

    before, result = now(), work(*arguments)
    elapsed, servers, clients, busy = (end - begin for begin, end in zip(before, now()))
    return result, servers, max(0, busy - servers - clients) / elapsed / os.cpu_count()


def written(name, size, records, rate, cpu, others):
    """The figures of a producer that wrote so many records, so many of them in a second."""
    if size == LARGE:
        name += " 1 KiB"
        speed = {f"{name}, MB/s": rate * size / 1e6}
    else:
        name += " 100 B"
        speed = {f"{name}, million/s": rate / 1e6}
    return {**speed, f"{name}, CPU-s/GB": cpu / (records * size / 1e9), "others": others}


def write(cluster, size, seconds):
    """Writes for some time. Returns the topic and its number of records, too."""
    topic = cluster.create_topic()
    (records, elapsed), cpu, others = metered(cluster, librdkafka.write, cluster.bootstrap, topic, size, seconds)
    return written("write", size, records, records / elapsed, cpu, others), topic, records


def small_records(cluster, seconds):
    return write(cluster, SMALL, seconds)[0]


def large_records_and_reading(cluster, seconds):
    figures, topic, records = write(cluster, LARGE, seconds)
    (size, elapsed), cpu, others = metered(cluster, librdkafka.read, cluster.bootstrap, topic, PARTITIONS, records)
    reading = {"read, MB/s": size / 1e6 / elapsed, "read, CPU-s/GB": cpu / (records * LARGE / 1e9)}
    return {**figures, **reading, "others": max(others, figures["others"])}


class Pace:
    """A producer that sends records of 1 KiB at a steady rate, and notes how long after its turn each was acknowledged."""

    def __init__(self, cluster, topic, rate, settings):
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 2, **settings})
        self.topic, self.rate = topic, rate
        self.acknowledged = []  # When a record was due, and when its acknowledgement came.
        self.failure = None
        self.stopped = False
        self.poller = threading.Thread(target=self.poll)

    def __enter__(self):
        self.producer.produce(self.topic, b"")  # Connects.
        self.producer.flush()
        self.poller.start()
        return self

    def __exit__(self, *_):
        self.stopped = True
        self.poller.join()

    def poll(self):
        while not self.stopped:
            self.producer.poll(0.1)

    def send(self, seconds, until=lambda: False, **where):
        payload = os.urandom(LARGE)
        begin = time.monotonic()
        for number in range(int(seconds * self.rate)):
            due = begin + number / self.rate
            time.sleep(max(0, due - time.monotonic()))
            if until():
                return
            self.producer.produce(self.topic, payload, on_delivery=self.note(due), **where)

    def note(self, due):
        def delivered(error, _message):
            self.failure = self.failure or error
            self.acknowledged.append((due, time.monotonic()))

        return delivered

    def finish(self):
        """The notes, once every record is acknowledged."""
        if self.producer.flush(FAILOVER_TIMEOUT) or self.failure:
            raise RuntimeError(f"records were not delivered: {self.failure}")
        return self.acknowledged


def latency(cluster, seconds):
    topic = cluster.create_topic()
    # Otherwise a client waits 5 ms for more records.
    with Pace(cluster, topic, LATENCY_RATE, {"linger.ms": 0}) as pace:
        _, _, others = metered(cluster, pace.send, 2 * seconds)
        times = sorted(1000 * (end - due) for due, end in pace.finish())
    return {"latency p50, ms": times[len(times) // 2], "latency p99, ms": times[len(times) * 99 // 100], "others": others}


def quota(cluster, seconds):
    """How the latency changes while another client wants to write much more than its quota. Both are measured in turn."""
    topic, alone, beside, others = cluster.create_topic(), [], [], 0
    entity = ["--entity-type", "clients", "--entity-name", GREEDY]
    run_tool(cluster, "ConfigCommand", "--alter", "--add-config", f"producer_byte_rate={QUOTA}", *entity)
    with Pace(cluster, topic, LATENCY_RATE, {"linger.ms": 0}) as pace:
        for _ in range(QUOTA_TURNS):
            for times in (alone, beside):
                greedy = subprocess.Popen([sys.executable, "-c", WRITE_ALL, cluster.bootstrap, topic, GREEDY]) if times is beside else None
                try:
                    time.sleep(2)  # The first requests of the client are within its quota.
                    pace.acknowledged.clear()
                    _, _, busy = metered(cluster, pace.send, 2 * seconds)
                    delays = sorted(end - due for due, end in pace.finish())
                    times.append(delays[len(delays) * 99 // 100])
                    others = max(others, busy)
                finally:
                    if greedy:
                        greedy.kill()
                        greedy.wait()
    ratio = statistics.median(beside) / statistics.median(alone)
    return {"latency p99 beside a client above its quota, ratio": ratio, "others": others}


def acls(cluster, seconds):
    """What authorisation costs a producer. It is switched on and off in one cluster, since two clusters differ by more. Only for Seawall."""
    others = [option for number in range(1_000) for option in ("--topic", f"other-{number}")]
    cluster.command("acl", "allow", "somebody", "read", *others)
    cluster.command("acl", "allow", "ANONYMOUS", "all", "--topic", "*", "--group", "*", "--transactional-id", "*", "--cluster")
    topic, ratios, costs = cluster.create_topic(), [], []
    for turn in range(ACL_TURNS):
        found = {}
        for is_on in (turn % 2 == 0, turn % 2 == 1):
            if is_on:
                cluster.command("config", "set", "super.users=User:admin", "authorization.enable=true")
            else:  # With super users, ACLs would be tried out. Brokers would let only a super user remove them.
                cluster.command("config unset super.users authorization.enable -b", ",".join(cluster.addresses("controller")))
            (records, elapsed), cpu, _ = metered(cluster, librdkafka.write, cluster.bootstrap, topic, LARGE, seconds)
            found[is_on] = records / elapsed, cpu / records
        ratios.append(found[True][0] / found[False][0])
        costs.append(found[True][1] / found[False][1])
    return {"write with ACLs, ratio": statistics.median(ratios), "CPU time with ACLs, ratio": statistics.median(costs)}


def transactions(cluster, seconds):
    """Producers commit one transaction after the other."""
    topic = cluster.create_topic()

    def work():
        with ThreadPoolExecutor(PRODUCERS) as pool:
            names = [f"{topic}-{number}" for number in range(PRODUCERS)]
            transact = [pool.submit(librdkafka.transact, cluster.bootstrap, topic, name, SMALL, PER_TRANSACTION, 2 * seconds) for name in names]
            return [producer.result() for producer in transact]

    durations, cpu, others = metered(cluster, work)
    times = sorted(1000 * each for producer in durations for each in producer)
    return {
        "transactions/s": sum(len(producer) / sum(producer) for producer in durations),
        "transaction p50, ms": times[len(times) // 2],
        "transaction p99, ms": times[len(times) * 99 // 100],
        "CPU-ms/transaction": 1000 * cpu / len(times),
        "others": others,
    }


def failover(cluster, _seconds):
    """Kills a leader. Returns how long it takes until a record that was sent later is acknowledged."""
    topic = cluster.create_topic()
    # Not the broker that is Kafka's active controller too: the loss of both would cost more.
    controller = cluster.active_controller() if isinstance(cluster, Kafka) else None
    partition, pid = next((number, cluster.pid(leader)) for number, leader in enumerate(cluster.leaders(topic)) if leader != controller)
    with Pace(cluster, topic, FAILOVER_RATE, {}) as pace:
        pace.send(1, partition=partition)
        pace.producer.flush()
        killed = crash([pid])

        def resumed():
            return pace.acknowledged[-1][0] > killed

        pace.send(FAILOVER_TIMEOUT, until=resumed, partition=partition)
        return {"leader killed, pause in s": min(end for due, end in pace.finish() if due > killed) - killed}


def java_client(cluster, seconds):
    """The same with Apache Kafka's own programs for that, which write a number of records instead of for some time."""
    large, topic, records = java_producer(cluster, LARGE, int(100_000 * seconds))
    small, _, _ = java_producer(cluster, SMALL, int(500_000 * seconds))
    command = ["ConsumerPerformance", "--topic", topic, "--num-records", records, "--timeout", 60_000]
    output, _, others = metered(cluster, run_tool, cluster, *command)
    columns = output.splitlines()[-1].split(",")
    if int(columns[4]) < records:
        raise RuntimeError(f"read {columns[4]} of {records} records: {output}")
    reading = {"Java: read, MB/s": float(columns[9]) * LARGE / 1e6}  # Without the time to join a group.
    return {**large, **small, **reading, "others": max(others, large["others"], small["others"])}


def java_producer(cluster, size, records):
    topic = cluster.create_topic()
    # The producer itself needs some time to become fast.
    command = ["ProducerPerformance", "--topic", topic, "--num-records", records, "--record-size", size]
    output, cpu, others = metered(cluster, run_tool, cluster, *command, "--throughput", -1, "--warmup-records", records // 3)
    rate = float(re.search(r"steady state records sent, ([0-9.]+) records/sec", output)[1])
    return written("Java: write", size, records, rate, cpu, others), topic, records


def run_tool(cluster, tool, *arguments):
    command = [f"org.apache.kafka.tools.{tool}", "--bootstrap-server", cluster.bootstrap, *arguments]
    result = subprocess.run(java(cluster.jars, TOOL_OPTIONS, *command), capture_output=True, text=True)
    if result.returncode != 0:
        raise RuntimeError(f"{tool} failed: {result.stderr}{result.stdout}")
    return result.stdout


def memory(cluster, _seconds):
    return {"memory of all nodes, MB": sum(map(memory_mib, cluster.pids())) * 2**20 / 1e6}


# In this order: the last one ends a node.
PARTS = {
    "latency": latency,
    "large": large_records_and_reading,
    "small": small_records,
    "java": java_client,
    "transactions": transactions,
    "memory": memory,
    "quota": quota,
    "acls": acls,
    "failover": failover,
}


def warm_up(cluster, seconds):
    """Writes and reads in all ways for some time. Processes in Java become faster for a minute."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for size in (LARGE, SMALL):
            topic = cluster.create_topic()
            records, _ = librdkafka.write(cluster.bootstrap, topic, size, min(3, seconds))
            librdkafka.read(cluster.bootstrap, topic, PARTITIONS, records)
            cluster.delete_topic(topic)
        latency(cluster, min(1, seconds))
        transactions(cluster, min(1, seconds))
