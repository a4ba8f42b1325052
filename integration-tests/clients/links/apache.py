"""Apache Kafka with one node, and MirrorMaker 2, with the JVM options of Kafka's own scripts."""

import argparse
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AdminClient
from regions import PORT_BASE
from testkit.apache import SERVER_OPTIONS, Kafka, java
from testkit.cluster import keep_logs
from testkit.report import scratch

OPEN, WITH_LOGIN, CONTROLLER = (f"127.0.0.1:{PORT_BASE - below}" for below in (3, 2, 1))
USER, PASSWORD = "link", "link-password"
LOGGING = """appender.console.type = Console
appender.console.name = console
rootLogger.level = warn
rootLogger.appenderRef.console.ref = console
"""
KAFKA = f"""controller.quorum.voters=1@{CONTROLLER}
listeners=PLAINTEXT://{OPEN},SASL_PLAINTEXT://{WITH_LOGIN},CONTROLLER://{CONTROLLER}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
advertised.listeners=PLAINTEXT://{OPEN},SASL_PLAINTEXT://{WITH_LOGIN}
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
transaction.state.log.num.partitions=5
log.cleaner.backoff.ms=500
"""


@contextmanager
def workplace(options: argparse.Namespace) -> Iterator[tuple[Path, list[str]]]:
    """A folder, and the options of a JVM that logs its warnings."""
    with scratch("apache") as folder:
        (folder / "log4j2.properties").write_text(LOGGING)
        try:
            yield folder, [*SERVER_OPTIONS, f"-Dlog4j2.configurationFile={folder}/log4j2.properties"]
        finally:
            keep_logs(folder, options.logs)


@contextmanager
def mirror_maker(options: argparse.Namespace, settings: str) -> Iterator[subprocess.Popen[bytes]]:
    with workplace(options) as (folder, jvm), (folder / "mirror-maker.log").open("w") as log:
        (folder / "settings").write_text(settings)
        command = java(Path(options.clients, "connect"), jvm, "org.apache.kafka.connect.mirror.MirrorMaker", folder / "settings")
        with subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                yield process
            finally:
                process.kill()


@contextmanager
def kafka(options: argparse.Namespace) -> Iterator[AdminClient]:
    """Applications use the listener `OPEN`, and links log in at `WITH_LOGIN`."""
    with workplace(options) as (folder, jvm):
        node = Kafka(folder, Path(options.clients, "kafka"), KAFKA, nodes=1)
        node.bootstrap, node.options = OPEN, jvm
        node.formatting += ["--add-scram", f"SCRAM-SHA-512=[name={USER},password={PASSWORD}]"]
        with node:
            yield node.admin
