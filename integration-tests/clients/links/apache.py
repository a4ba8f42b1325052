"""Apache Kafka with one node, and MirrorMaker 2, with the JVM options of Kafka's own scripts."""

import argparse
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from regions import PORT_BASE, Failure, wait_for

OPEN, WITH_LOGIN, CONTROLLER = (f"127.0.0.1:{PORT_BASE - below}" for below in (3, 2, 1))
USER, PASSWORD = "link", "link-password"
JAVA = ["java", "-Xmx1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
LOGGING = """appender.console.type = Console
appender.console.name = console
rootLogger.level = warn
rootLogger.appenderRef.console.ref = console
"""
KAFKA = f"""process.roles=broker,controller
node.id=0
controller.quorum.voters=0@{CONTROLLER}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{OPEN},SASL_PLAINTEXT://{WITH_LOGIN},CONTROLLER://{CONTROLLER}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
advertised.listeners=PLAINTEXT://{OPEN},SASL_PLAINTEXT://{WITH_LOGIN}
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
offsets.topic.replication.factor=1
offsets.topic.num.partitions=5
transaction.state.log.replication.factor=1
transaction.state.log.num.partitions=5
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
log.cleaner.backoff.ms=500
"""


@contextmanager
def java(options: argparse.Namespace, jars: str, main: str, settings: str, *first: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a class with a file of settings, in which `$FOLDER` is a folder of its own. `first` is a tool that needs that file before."""
    with tempfile.TemporaryDirectory(prefix="seawall-links-") as name:
        folder, log = Path(name), Path(name) / f"{main}.log"
        (folder / "log4j2.properties").write_text(LOGGING)
        (folder / "settings").write_text(settings.replace("$FOLDER", name))
        command = [*JAVA, f"-Dlog4j2.configurationFile={folder}/log4j2.properties", "-cp", f"{options.clients}/{jars}/*"]
        with log.open("w") as output:
            if first and subprocess.run([*command, *first, folder / "settings"], stdout=output, stderr=output, check=False).returncode:
                raise Failure(f"{first[0]} has failed: {log.read_text()}")
            process = subprocess.Popen([*command, main, folder / "settings"], stdout=output, stderr=output)
        try:
            yield process
        finally:
            process.kill()
            process.wait()
            if options.logs:
                Path(options.logs).mkdir(parents=True, exist_ok=True)
                shutil.copy(log, options.logs)


@contextmanager
def kafka(options: argparse.Namespace) -> Iterator[AdminClient]:
    """Applications use the listener `OPEN`, and links log in at `WITH_LOGIN`."""
    user = f"SCRAM-SHA-512=[name={USER},password={PASSWORD}]"
    formatting = ["kafka.tools.StorageTool", "format", "--cluster-id", "bGlua3MtZnJvbS1rYWZrYQ", "--add-scram", user, "--config"]
    with java(options, "kafka", "kafka.Kafka", f"{KAFKA}log.dirs=$FOLDER/data\n", *formatting):
        admin = AdminClient({"bootstrap.servers": OPEN, "log_level": 0})

        def answers() -> bool:
            try:
                return bool(admin.list_topics(timeout=1).brokers)
            except KafkaException:
                return False

        wait_for("Kafka answers", options.patience, answers)
        yield admin
