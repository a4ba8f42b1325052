"""Starts Apache Kafka on this machine."""

import shutil
import subprocess
from pathlib import Path
from typing import Self

from .checks import Failure, run
from .cluster import REPLICAS, Cluster, free_ports

KAFKA_VERSION = "4.4.0"
# Those of bin/kafka-server-start.sh.
SERVER_OPTIONS = ["-Xms1G", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
SERVER_OPTIONS += ["-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"]
TOOL_OPTIONS = ["-Xmx512M"]
ONE_NODE = """offsets.topic.replication.factor=1
offsets.topic.num.partitions=5
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
"""
POM = f"""<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>bench</groupId><artifactId>bench</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{KAFKA_VERSION}</version></dependency>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId><version>{KAFKA_VERSION}</version></dependency>
</dependencies></project>
"""


def fetch_kafka(folder: Path) -> None:
    """Lets Maven fetch Apache Kafka unless the folder has it."""
    if not list(folder.glob("kafka_2.13-*.jar")):
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "pom.xml").write_text(POM)
        run("mvn", "-q", "-f", f"{folder}/pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={folder}")


def java(jars: str | Path, options: list[str], *arguments: object) -> list[str]:
    """The command that runs a class of Apache Kafka."""
    return ["java", *options, "-cp", f"{jars}/*", *map(str, arguments)]


class Kafka(Cluster):
    """Runs inside of a `with` block. `properties` are further lines for each node's file, and win over those that it has."""

    def __init__(self, folder: Path, jars: Path, properties: str = "", nodes: int = REPLICAS, protocol: str = "PLAINTEXT") -> None:
        super().__init__(folder)
        self.jars, self.log, self.options = jars, folder / "kafka.log", SERVER_OPTIONS
        self.formatting = ["--cluster-id", "bGlua3MtZnJvbS1rYWZrYQ"]
        self.processes: list[subprocess.Popen[bytes]] = []
        self.files, base = {node: folder / f"kafka-{node}.properties" for node in range(1, nodes + 1)}, free_ports(10)
        self.bootstrap = ",".join(f"127.0.0.1:{base + node}" for node in self.files)
        voters = ",".join(f"{node}@127.0.0.1:{base + 5 + node}" for node in self.files)
        for node, file in self.files.items():
            client = f"{protocol}://127.0.0.1:{base + node}"
            file.write_text(
                f"process.roles=broker,controller\nnode.id={node}\nlog.dirs={folder}/kafka/{node}\n"
                f"listeners={client},CONTROLLER://127.0.0.1:{base + 5 + node}\nadvertised.listeners={client}\n"
                f"controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n{ONE_NODE if nodes == 1 else ''}{properties}"
            )

    def __enter__(self) -> Self:
        try:
            self.run_each(TOOL_OPTIONS, "kafka.tools.StorageTool", "format", *self.formatting, "--config")
            if any(process.wait() for process in self.processes):
                raise Failure(f"Kafka cannot format its folders: {self.log.read_text()}")
            self.run_each(self.options, "kafka.Kafka")
            self.wait("all brokers of Kafka answer", lambda: self.has_brokers(len(self.pids())), 0.05)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(self.folder / "kafka", ignore_errors=True)

    def run_each(self, options: list[str], *arguments: str) -> None:
        commands = [java(self.jars, options, *arguments, file) for file in self.files.values()]
        with self.log.open("a") as log:
            # In sessions of their own, so that Ctrl-C leaves them to `__exit__`.
            self.processes = [subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True) for command in commands]

    def pids(self) -> list[int]:
        if any(process.poll() is not None for process in self.processes):
            raise Failure(f"a node of Kafka has ended: {self.log.read_text()[-2000:]}")
        return [process.pid for process in self.processes]

    def pid(self, broker: int) -> int:
        return self.processes[broker - 1].pid

    def active_controller(self) -> int:
        command = ["org.apache.kafka.tools.MetadataQuorumCommand", "--bootstrap-server", self.bootstrap, "describe", "--status"]
        status = run(*java(self.jars, TOOL_OPTIONS, *command))
        return next(int(line.split()[1]) for line in status.splitlines() if line.startswith("LeaderId:"))
