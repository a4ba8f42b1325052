"""Runs the applications of each client, and reads what they have written.

All of them take `BROKERS INPUT NAME FIRST ROLE...`, and leave the client's settings alone. Each role has a client of its own:

* `producer` writes the numbers from FIRST on to the topic INPUT, idempotently, until stdin ends.
* `group` reads INPUT as a member of the group NAME.group, and commits after each poll.
* `new-group` does the same in NAME.new-group, with `group.protocol=consumer` (KIP-848).
* `pipeline` copies each number from INPUT to the topics NAME.left and NAME.right, in transactions that have the offsets too.
  librdkafka follows `transaction.version` 1, and the others 2. That of franz-go reads with `group.protocol=consumer`.

Those on librdkafka and franz-go log in with librdkafka's settings in the variable LOGIN, as JSON.
They print `ROLE done NUMBER` for progress, `ROLE error TEXT` if they go on, and `ROLE ended TEXT` if they do not."""

import argparse
import json
import os
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from regions import Regions
from testkit.checks import Failure, difference, expect_once, wait_for
from testkit.cluster import Cluster
from testkit.records import number_in, read_committed
from testkit.seawall import LINK

CLIENTS = ["java", "librdkafka", "franz-go"]
GROUPS = ["group", "new-group"]
ROLES = ["producer", *GROUPS, "pipeline"]
PARTITIONS = 4
JAVA_CLASSES = {"java": "Numbers", "streams": "StreamsPipeline", "global-table": "GlobalTable"}
HERE = Path(__file__).parent


def program(options: argparse.Namespace, client: str) -> list[str]:
    if client == "librdkafka":
        return [sys.executable, str(HERE / "with_librdkafka.py")]
    if client == "franz-go":
        return [f"{options.clients}/franz-go"]
    # Quick to start, since the clusters need the cores.
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Dlog4j2.level={'debug' if options.debug else 'warn'}"]
    return [*java, "-cp", f"{options.clients}/classes:{options.clients}/kafka/*", JAVA_CLASSES[client]]


class Application:
    """One process. Its name is that of its client."""

    def __init__(self, options: argparse.Namespace, cluster: Cluster, client: str, brokers: str, source: str, roles: list[str], first: int = 0):
        self.client, self.roles = client, roles
        self.times: dict[str, list[float]] = defaultdict(list)
        self.numbers: dict[str, list[int]] = defaultdict(list)
        self.errors: dict[str, list[str]] = defaultdict(list)
        self.ends: dict[str, str] = {}
        self.log = (cluster.folder / f"{client}.log").open("a", buffering=1)
        command = [*program(options, client), brokers, source, client, str(first), *roles]
        environment = os.environ | {"TMPDIR": str(cluster.folder), "LOGIN": json.dumps(cluster.security)}
        environment |= {"DEBUG": "1"} if options.debug else {}
        self.process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log, text=True)
        self.listener = threading.Thread(target=self.listen, daemon=True)
        self.listener.start()

    def listen(self) -> None:
        for line in self.process.stdout or []:
            role, kind, text = [*line.strip().split(" ", 2), "", ""][:3]
            if role in self.roles and kind == "done":
                self.numbers[role].append(int(text))
                self.times[role].append(time.monotonic())
                continue
            self.log.write(f"{time.time():.3f} {line}")
            if role in self.roles and kind == "error":
                self.errors[role].append(text)
            elif role in self.roles and kind == "ended":
                self.ends[role] = text
        for role in self.roles:
            self.ends.setdefault(role, f"the process has ended with {self.process.wait()}")

    def has_progressed(self, role: str, since: float) -> bool:
        return bool(self.times[role]) and self.times[role][-1] > since

    def longest_pause(self, role: str, since: float) -> float:
        times = [*self.times[role], time.monotonic()]
        return max(later - earlier for earlier, later in pairwise(times) if later > since)

    def stop_producing(self, seconds: float) -> None:
        if self.process.stdin:
            self.process.stdin.close()
        wait_for(f"the producer of {self.client} has no more records under way", seconds, lambda: "producer" in self.ends)
        if self.ends["producer"] != "as asked":
            raise Failure(f"the producer of {self.client} has ended: {self.ends['producer']}")
        del self.ends["producer"]

    def await_read(self, numbers: list[int], seconds: float) -> None:
        """Waits until the groups of both protocols have read these numbers. Neither may end."""

        def unread() -> dict[str, list[int]]:
            for role in GROUPS:
                if role in self.ends:
                    raise Failure(f"the {role} of {self.client} has ended: {self.ends[role]}")
            return {role: sorted(set(numbers) - set(self.numbers[role]))[:5] for role in GROUPS}

        wait_for(lambda: f"{self.client} reads the numbers that begin with {unread()}", seconds, lambda: not any(unread().values()))

    def kill(self) -> None:
        self.process.kill()
        self.listener.join()
        self.log.close()


def await_progress(applications: Iterable[Application], seconds: float) -> None:
    """Waits until every role has made progress from now on. None may end."""
    since, all_roles = time.monotonic(), [(application, role) for application in applications for role in application.roles]

    def waiting() -> list[str]:
        for application, role in all_roles:
            if role in application.ends:
                raise Failure(f"the {role} of {application.client} has ended: {application.ends[role]}")
        return [f"{one.client} {role} {one.errors[role][-1:]}" for one, role in all_roles if not one.has_progressed(role, since)]

    wait_for(lambda: f"progress of {', '.join(waiting())}", seconds, lambda: not waiting())


def create_topics(regions: Regions, region: str, topics: Iterable[str]) -> None:
    for topic in topics:
        regions[region].command(f"topic create {topic} --partitions {PARTITIONS}")


@contextmanager
def all_clients(options: argparse.Namespace, regions: Regions, knows_both: bool) -> Iterator[list[Application]]:
    """All roles of each client, with topics of their own in east. Clients that know both regions need the mirror to redirect them."""
    create_topics(regions, "east", (f"{client}.{topic}" for client in CLIENTS for topic in ("in", "left", "right")))
    brokers = ",".join(regions[name].bootstrap for name in (regions if knows_both else ["east"]))
    if knows_both:
        regions["west"].command(f"link alter {LINK} --redirect")
    regions["west"].await_mirror(3 * len(CLIENTS))
    applications: list[Application] = []
    try:
        for client in CLIENTS:
            applications.append(Application(options, regions["east"], client, brokers, f"{client}.in", ROLES))
            # On few cores, Java takes long to start beside the others.
            wait_for(f"{client} has started", options.patience, lambda: bool(applications[-1].times["producer"]))
        await_progress(applications, options.patience)
        yield applications
    finally:
        for application in applications:
            application.kill()


def committed(cluster: Cluster, topics: list[str]) -> dict[str, list[tuple[bytes | None, int]]]:
    """The key and the number of each record in these topics, without those of open and aborted transactions."""
    records = read_committed(cluster.client, topics, 30)
    return {topic: [(it.key(), number_in(it)) for it in records if it.topic() == topic] for topic in topics}


def await_exact(cluster: Cluster, source: str, clients: list[str], seconds: float) -> list[int]:
    """Waits until the pipelines have copied each number of the source once, and returns those. Nobody may be producing."""
    outputs = [f"{client}.{side}" for client in clients for side in ("left", "right")]
    numbers = [number for _, number in committed(cluster, [source])[source]]
    expect_once(source, numbers, numbers)
    wrong: list[str] = []

    def is_exact() -> bool:
        copies = committed(cluster, outputs)
        wrong[:] = filter(None, (difference(topic, (number for _, number in copies[topic]), numbers) for topic in outputs))
        return not wrong

    wait_for(lambda: "; ".join(wrong), seconds, is_exact, 0.3)
    return numbers
