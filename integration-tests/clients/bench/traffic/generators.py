"""Builds and runs the programs that make load. Each prints "begin" and "end" around the part that counts, and then figures as JSON."""

import ctypes
import json
import os
import random
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import librdkafka
from clusters import System, Topic
from meter import Usage
from testkit.apache import TOOL_OPTIONS, java
from testkit.checks import Failure

HERE = Path(__file__).resolve().parent
# Several times the largest batch, so that compression never meets the same record twice.
TEXT_BYTES = 4_096_000
# The default of 16 KiB is no large batch. librdkafka's is 1 MB, which this client may exceed with compression.
JAVA_BATCH_BYTES = 500_000

Figures = dict[str, float]


def events() -> bytes:
    """Lines of JSON, the same in every run, which compress about as well as an application's events."""
    chance, text = random.Random(0), bytearray()
    while len(text) < TEXT_BYTES:
        event = {
            "time": 1_800_000_000_000 + len(text),
            "session": chance.randbytes(8).hex(),
            "user": chance.randrange(1_000_000),
            "action": chance.choice(["view", "search", "add_to_cart", "remove_from_cart", "purchase"]),
            "page": f"/products/{chance.randrange(10_000)}",
            "country": chance.choice(["BR", "DE", "FR", "IN", "JP", "US"]),
            "amount": chance.randrange(100_000) / 100,
        }
        text += json.dumps(event).encode() + b"\n"
    return bytes(text[:TEXT_BYTES])


@contextmanager
def running(command: Sequence[object]) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def follow(system: System, process: subprocess.Popen[str], on_begin: Callable[[], object] | None = None) -> tuple[Figures, Usage]:
    def line() -> str:
        assert process.stdout
        if not (text := process.stdout.readline()):
            raise Failure(f"the load generator has ended with {process.wait()}; its message is above")
        return text.strip()

    def expect(word: str) -> None:
        if (text := line()) != word:
            raise Failure(f"the load generator has printed {text!r} in place of {word!r}")

    expect("begin")
    meter = system.meter(process.pid)
    if on_begin:
        on_begin()
    expect("end")
    usage = system.read(meter)
    return json.loads(line()), usage


class Generators:
    """All of them wait for a quiet machine first, and check afterwards that the brokers have what they acknowledged."""

    def __init__(self, folder: Path, jars: Path) -> None:
        self.folder, self.jars = folder, jars
        folder.mkdir()
        library = Path(librdkafka.LIBRARY._name)
        link = [str(library), f"-Wl,-rpath,{library.parent}"]
        subprocess.run(["cc", "-std=c23", "-O2", "-pthread", "-o", folder / "paced", HERE / "paced.c", *link], check=True)
        subprocess.run(["go", "-C", HERE / "crowd", "build", "-o", folder / "crowd"], env=os.environ | {"CGO_ENABLED": "0"}, check=True)
        librdkafka.compile_count()
        self.text = ctypes.create_string_buffer(events(), TEXT_BYTES)
        (folder / "text").write_bytes(self.text.raw)

    def paced(
        self, system: System, topic: Topic, rate: float, seconds: float, backlog: float = 0, on_begin: Callable[[], object] | None = None
    ) -> tuple[Figures, Usage]:
        """See paced.c. Without a `backlog` it sends every record, however late."""
        command = [self.folder / "paced", system.cluster.bootstrap, topic.name, topic.partitions, rate, seconds]
        before = system.stored([topic])
        system.settle()
        with running([*command, backlog] if backlog else command) as process:
            figures, usage = follow(system, process, on_begin)
        system.expect_stored([topic], before + figures["written"])
        return figures, usage

    def crowd(self, system: System, load: str, topics: Sequence[Topic], **options: float) -> tuple[Figures, Usage]:
        """See crowd/. Its loads read back what they wrote, apart from a `tail` without groups, so the log's ends are checked too."""
        where = [f"-brokers={system.cluster.bootstrap}", f"-topics={','.join(topic.name for topic in topics)}"]
        before = system.stored(topics)
        system.settle()
        with running([self.folder / "crowd", load, *where, *(f"-{name}={value}" for name, value in options.items())]) as process:
            figures, usage = follow(system, process)
        if load == "tail":
            system.expect_stored(topics, before + figures["written"])
        return figures, usage

    def bulk(self, system: System, topic: Topic, size: int, records: int, compression: str) -> Usage:
        """Writes to an empty topic as fast as librdkafka can. One call hands it thousands of records."""
        pool = TEXT_BYTES // size
        base = ctypes.addressof(self.text)
        messages = (librdkafka.Message * pool)(*(librdkafka.Message(payload=base + number * size, size=size) for number in range(pool)))
        settings = {"acks": "all", "compression.type": compression, "delivery.report.only.error": "true", "log_level": "3"}
        system.settle()
        with librdkafka.Client(librdkafka.PRODUCER, system.cluster.bootstrap, topic.name, settings | system.cluster.security) as producer:

            def send(partition: int, count: int) -> None:
                if librdkafka.LIBRARY.rd_kafka_produce_batch(producer.topic, partition, librdkafka.WAIT_IF_FULL, messages, count) != count:
                    raise Failure("librdkafka refused a record")

            for partition in range(topic.partitions):
                send(partition, 1)  # Connects.
            librdkafka.wait_delivered(producer)
            meter = system.meter()
            for sent in range(0, records, pool):
                send(librdkafka.ANY_PARTITION, min(pool, records - sent))
            librdkafka.wait_delivered(producer)
            usage = system.read(meter)
        system.expect_stored([topic], records + topic.partitions)
        return usage

    @contextmanager
    def java_bulk(self) -> Iterator[Callable[[System, Topic, int, int, str], Usage]]:
        """A function like `bulk` that uses Bulk.java."""
        if not (self.folder / "Bulk.class").exists():
            strict = ["--release", "25", "-Xlint:all,-path,-classfile", "-Werror"]
            subprocess.run(["javac", *strict, "-cp", f"{self.jars}/*", "-d", self.folder, HERE / "Bulk.java"], check=True)

        def write(system: System, topic: Topic, size: int, records: int, compression: str) -> Usage:
            settings = {"bootstrap.servers": system.cluster.bootstrap, "acks": "all", "compression.type": compression}
            settings["batch.size"] = str(JAVA_BATCH_BYTES)
            if tls := system.cluster.security:
                both = self.folder / "client.pem"
                both.write_text("".join(Path(tls[f"ssl.{name}.location"]).read_text() for name in ("key", "certificate")))
                settings |= {"security.protocol": "SSL", "ssl.keystore.type": "PEM", "ssl.keystore.location": str(both)}
                settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": tls["ssl.ca.location"]}
            system.settle()
            print(topic.name, size, records, *map("=".join, settings.items()), sep="\t", file=process.stdin, flush=True)
            figures, usage = follow(system, process)
            system.expect_stored([topic], figures["written"])
            return usage

        # The client's log goes to standard output by default.
        options = [*TOOL_OPTIONS, "-XX:+UseSerialGC", "-Dlog4j2.level=OFF"]
        with running(java(f"{self.folder}:{self.jars}", options, "Bulk", self.folder / "text")) as process:
            yield write
