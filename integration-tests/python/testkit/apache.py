"""Starts Apache Kafka or Seawall with three brokers on this machine, and removes it afterwards. All settings are the defaults, apart from
ports and folders."""

import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import time

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

PARTITIONS = 6
NODES = [1, 2, 3]
TIMEOUT = 120
KAFKA_VERSION = "4.4.0"
# Those of bin/kafka-server-start.sh.
SERVER_OPTIONS = """-Xms1G -Xmx1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35
    -XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true""".split()
TOOL_OPTIONS = ["-Xmx512M"]

POM = f"""<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>bench</groupId><artifactId>bench</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{KAFKA_VERSION}</version></dependency>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId><version>{KAFKA_VERSION}</version></dependency>
</dependencies></project>
"""


def fetch_kafka(folder):
    """Lets Maven fetch Apache Kafka unless the folder has it."""
    if not list(folder.glob("kafka_2.13-*.jar")):
        folder.mkdir(parents=True, exist_ok=True)
        pom = folder / "pom.xml"
        pom.write_text(POM)
        subprocess.run(["mvn", "-q", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={folder}"], check=True)


def java(jars, options, *arguments):
    """The command that runs a class of Apache Kafka."""
    return ["java", *options, "-cp", f"{jars}/*", *map(str, arguments)]


def free_ports(count):
    """The first of so many free ports in a row. Neither tests, dev clusters nor outgoing connections use the range 10,000 to 19,000.
    With SEAWALL_TEST_PORTS=BASE it is 1,000 ports from BASE on."""

    def is_free(port):
        with socket.socket() as listener:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                listener.bind(("127.0.0.1", port))
            except OSError:
                return False
            return True

    first = os.environ.get("SEAWALL_TEST_PORTS")
    ports = range(int(first), int(first) + 1_000 - count, count) if first else range(10_000, 19_000, count)
    return next(base for base in ports if all(is_free(base + i) for i in range(count)))


def wait_until(what, condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not after {TIMEOUT} s: {what}")
        time.sleep(0.05)


class Cluster:
    """A cluster that exists inside of a `with` block."""

    def __init__(self, folder, jars, topic_config):
        self.folder = folder
        self.jars = jars  # Apache Kafka, also for its clients.
        self.topic_config = topic_config
        self.bootstrap = ""
        self.security = {}  # The settings with which librdkafka connects.
        self.brokers = {}  # Process ids by broker id.
        self.pids = []  # Of all nodes.
        self.numbers = itertools.count(1)

    def __enter__(self):
        self.folder.mkdir(parents=True)
        begin = time.monotonic()
        try:
            self.start()
            self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 2, **self.security})
            wait_until("all brokers answer", self.has_brokers)
        except BaseException:
            self.__exit__()
            raise
        self.start_seconds = time.monotonic() - begin
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.folder)

    def has_brokers(self):
        try:
            return len(self.admin.list_topics(timeout=5).brokers) == len(NODES)
        except KafkaException:
            return False  # None of them listens yet.

    def create_topic(self, name=None):
        name = name or f"bench-{next(self.numbers)}"
        topic = NewTopic(name, PARTITIONS, len(NODES), config=self.topic_config)
        self.admin.create_topics([topic])[name].result()
        wait_until(f"{name} has leaders", lambda: self.has_leaders(name))
        return name

    def leaders(self, topic):
        """The leader of each partition."""
        partitions = self.admin.list_topics(topic, timeout=TIMEOUT).topics[topic].partitions
        return [partitions[number].leader for number in sorted(partitions)]

    def has_leaders(self, topic):
        leaders = self.leaders(topic)
        return len(leaders) == PARTITIONS and min(leaders) >= 0

    def delete_topic(self, name):
        self.admin.delete_topics([name])[name].result()

    def kill_broker(self, broker):
        os.kill(self.brokers[broker], signal.SIGKILL)

    def leader_to_kill(self, topic):
        """A partition and its leader, which is not the active controller: the loss of both would cost more."""
        controller = self.active_controller()
        return next((number, leader) for number, leader in enumerate(self.leaders(topic)) if leader != controller)


class Kafka(Cluster):
    def __init__(self, folder, jars, topic_config, protocol="PLAINTEXT", properties=""):
        super().__init__(folder, jars, topic_config)
        self.protocol = protocol  # for clients and replication
        self.properties = properties  # Further lines for each node's file.
        self.processes = []

    def start(self):
        base = free_ports(10)
        voters = ",".join(f"{node}@127.0.0.1:{base + 5 + node}" for node in NODES)
        files = {}
        for node in NODES:
            client = f"{self.protocol}://127.0.0.1:{base + node}"
            files[node] = self.folder / f"{node}.properties"
            files[node].write_text(
                f"process.roles=broker,controller\nnode.id={node}\nlog.dirs={self.folder}/{node}\n"
                f"listeners={client},CONTROLLER://127.0.0.1:{base + 5 + node}\nadvertised.listeners={client}\n"
                f"controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n"
                # Topics of the warm-up are deleted, and would fill the disk for a minute.
                "log.segment.delete.delay.ms=1000\n"
                f"{self.properties}"
            )
        tool = ["kafka.tools.StorageTool", "format", "--cluster-id", "bench", "--config"]
        formatting = [self.run(TOOL_OPTIONS, *tool, file) for file in files.values()]
        if any(process.wait() != 0 for process in formatting):
            raise RuntimeError(f"Kafka cannot format its folders: {(self.folder / 'output').read_text()}")
        self.brokers = {node: self.run(SERVER_OPTIONS, "kafka.Kafka", file).pid for node, file in files.items()}
        self.pids = list(self.brokers.values())
        self.bootstrap = ",".join(f"127.0.0.1:{base + node}" for node in NODES)

    def has_brokers(self):
        if any(process.poll() is not None for process in self.processes[-len(NODES) :]):
            raise RuntimeError(f"a node of Kafka has ended: {(self.folder / 'output').read_text()[-2000:]}")
        return super().has_brokers()

    def run(self, options, *arguments):
        with open(self.folder / "output", "a") as output:
            # In a session of its own, so that Ctrl-C leaves it to `stop`.
            process = subprocess.Popen(java(self.jars, options, *arguments), stdout=output, stderr=output, start_new_session=True)
        self.processes.append(process)
        return process

    def stop(self):
        for process in self.processes:
            process.kill()
        for process in self.processes:
            process.wait()

    def active_controller(self):
        command = ["org.apache.kafka.tools.MetadataQuorumCommand", "--bootstrap-server", self.bootstrap, "describe", "--status"]
        status = subprocess.check_output(java(self.jars, TOOL_OPTIONS, *command), text=True, stderr=subprocess.DEVNULL)
        return next(int(line.split()[1]) for line in status.splitlines() if line.startswith("LeaderId:"))


class Seawall(Cluster):
    def __init__(self, folder, jars, topic_config, program, options=()):
        super().__init__(folder, jars, topic_config)
        self.program = program
        self.options = options  # of `seawall dev`

    def start(self):
        ports = [] if any(option.startswith("--port-base") for option in self.options) else ["--port-base", str(free_ports(150))]
        self.dev("--detach", *ports, *self.options)
        nodes = json.loads(self.dev("status", "-o", "json"))
        self.pids = [node["pid"] for node in nodes]
        brokers = [node for node in nodes if node["role"] == "broker"]
        self.brokers = {node["id"]: node["pid"] for node in brokers}
        self.bootstrap = ",".join(node["address"] for node in brokers)
        self.controllers = ",".join(node["address"] for node in nodes if node["role"] == "controller")

    def dev(self, *arguments):
        # Other commands of the user must not find this cluster.
        environment = {**os.environ, "XDG_STATE_HOME": str(self.folder)}
        command = [self.program, "dev", *arguments, "--data-dir", self.folder / "cluster"]
        return subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout

    def stop(self):
        if (self.folder / "cluster").exists():
            self.dev("purge")

    def command(self, *arguments, at=None):
        subprocess.run([self.program, "-b", at or self.bootstrap, *arguments], stdout=subprocess.DEVNULL, check=True)

    def active_controller(self):
        return None  # Controllers are processes of their own.
