"""Sets up the two clusters with their link and backups, and runs the applications."""

import argparse
import json
import random
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import judging
import workload
from testkit.checks import Failure, expect
from testkit.history import Event, History
from testkit.seawall import LINK, Dev
from testkit.stores import Store, directory
from workload import GROUPS, ORDERS, PARTITIONS, PIPELINE, ROLES, TABLE, TOPICS, WRITERS

# So that a run of minutes sees many cuts, seals and compactions, and waits little for dead members of groups.
CONFIGS = """backup.interval.ms=500 backup.seal.ms=20000 retention.check.interval.ms=1000 group.initial.rebalance.delay.ms=0
    group.consumer.min.heartbeat.interval.ms=500 group.consumer.heartbeat.interval.ms=500
    group.consumer.min.session.timeout.ms=6000 group.consumer.session.timeout.ms=6000"""
COMPACTED = ["cleanup.policy=compact", "segment.ms=5000", "min.cleanable.dirty.ratio=0.01", "delete.retention.ms=60000"]


class World:
    def __init__(self, options: argparse.Namespace, folder: Path, cleanup: ExitStack) -> None:
        self.options, self.folder, self.random = options, folder, random.Random(options.seed)
        self.events, self.rows = History(folder / "logs/events"), History(folder / "logs/rows")
        self.owner, self.mirror = self.clusters = [cleanup.enter_context(self.cluster(name)) for name in ("east", "west")]
        # The nodes of this data centre are frozen but never killed, so that a leak has time to show.
        self.spared = self.random.choice(self.clusters), f"dc{self.random.randint(1, 3)}"
        self.password, self.incarnation = self.owner.password("app"), 0
        self.progress: dict[str, float] = {}
        self.owner.command(f"backup keygen {folder}/backup.key")
        (folder / "ca.pem").write_text("".join((cluster.data / "tls/ca.pem").read_text() for cluster in self.clusters))
        (folder / "link.password").write_text("the-password-of-the-link")
        self.prepare(self.owner, self.mirror)
        self.prepare(self.mirror, self.owner)
        for topic in TOPICS:
            self.owner.command(f"topic create {topic} --partitions {PARTITIONS}", *(f"--config={it}" for it in COMPACTED if topic == TABLE))
        self.mirror.command("user remove app")
        self.mirror.command(f"link create {LINK} --peer east --topics app* --groups app* --transactional-ids app* --users app")
        self.start_applications()
        cleanup.callback(self.kill_applications)

    def cluster(self, name: str, *arguments: str) -> Dev:
        cluster = Dev(self.options.program, self.folder / name, "--secure", *arguments, logs=self.folder / "logs" / name)
        cluster.patience = self.options.patience
        return cluster

    def store(self, cluster: Dev) -> Store:
        return directory(cluster.folder / "store").but({"key.file": f"{self.folder}/backup.key"})

    def prepare(self, cluster: Dev, peer: Dev) -> None:
        login = {"tls.ca": f"{peer.data}/tls/ca.pem", "user": "link", "password.file": f"{self.folder}/link.password"}
        cluster.configure(f"peer.{peer.folder.name}", {"bootstrap": peer.bootstrap, **login})
        cluster.configure("store.far", self.store(cluster).keys)
        cluster.command(f"config set {CONFIGS}")
        cluster.command(f"user set link --new-password-file {login['password.file']}")
        cluster.command("acl allow link cluster-action --cluster")
        cluster.command("acl allow link read,describe --topic app --prefixed")
        cluster.command("backup start --store far")
        cluster.log_in("app", self.password)
        cluster.security["ssl.ca.location"] = f"{self.folder}/ca.pem"

    def start_applications(self) -> None:
        def listen() -> None:
            for line in self.applications.stdout or []:
                self.progress[line.strip()] = time.monotonic()

        self.incarnation += 1
        settings = self.owner.client | {"log_level": 5, "reconnect.backoff.max.ms": 1000}
        settings |= {"debug": self.options.debug, "log_level": 7} if self.options.debug else {}
        command = [sys.executable, workload.__file__, f"{self.folder}/logs", str(self.incarnation), json.dumps(settings)]
        with (self.folder / "logs/applications.log").open("a") as log:
            self.applications: subprocess.Popen[str] = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        threading.Thread(target=listen, daemon=True).start()

    def kill_applications(self) -> None:
        self.applications.kill()
        self.applications.wait()
        for history in (self.events, self.rows):
            history.replace(history.events())

    def await_progress(self, lines: list[str] = ROLES, since: float | None = None) -> None:
        began = since or time.monotonic()

        def waiting() -> list[str]:
            if self.applications.poll() is not None:
                raise Failure(f"the applications have ended: {(self.folder / 'logs/applications.log').read_text()[-1500:]}")
            return [line for line in lines if self.progress.get(line, 0) < began]

        self.owner.wait(lambda: f"progress of {waiting()}", lambda: not waiting())

    def await_cut(self) -> None:
        """Waits until the mirror has a cut with all that has happened so far."""
        began = time.monotonic()
        self.mirror.await_mirror(len(TOPICS), self.mirror.patience)

        def is_later() -> bool:
            waited, age = time.monotonic() - began, self.mirror.link().get("rpo_seconds")
            return age is not None and age < waited

        self.mirror.wait(lambda: f"a new cut of the link: {self.mirror.link()}", is_later)

    def await_health(self, cluster: Dev) -> None:
        def is_healthy() -> bool:
            expect(f"nodes of {cluster.folder.name} that have ended by themselves", [it for it in cluster.nodes() if not it["pid"]], [])
            return cluster.attempt("cluster health").returncode == 0

        cluster.wait(lambda: f"{cluster.folder.name} is healthy: {cluster.attempt('cluster health').stdout}", is_healthy, 0.5)

    def settle(self) -> None:
        for cluster in self.clusters:
            self.await_health(cluster)
        self.await_progress()
        self.await_cut()

    def judge(self, events: list[Event], rows: list[Event], kept: judging.Contents, has_caught_up: bool = False) -> str:
        return judging.judge(self.options.checker, self.folder / "logs/everything.history", events, rows, kept, has_caught_up)

    def finish(self) -> None:
        """Lets the groups catch up, and judges the owner and the mirror."""
        began = time.monotonic()
        assert self.applications.stdin
        self.applications.stdin.close()
        self.await_progress([f"{writer} done" for writer in WRITERS], began)
        ends = {key: end for key, end in judging.ends(self.owner).items() if key < PARTITIONS}
        self.owner.wait("the groups catch up", lambda: all(self.owner.offsets(group, ORDERS) == ends for group in [*GROUPS, PIPELINE]))
        self.await_cut()
        self.kill_applications()
        self.await_cut()
        for cluster in (self.owner, self.mirror):
            kept = judging.Contents(cluster)
            print(f"{cluster.folder.name}: {self.judge(self.events.events(), self.rows.events(), kept, has_caught_up=True)}", end="")
            print(f"{len(kept.table)} rows of the table are right, after compaction has removed {kept.compacted} records")
            cluster.command(f"backup verify {self.store(cluster).options} --read-data")
            for log in cluster.data.glob("*/process.log"):
                expect(f"panics in {log}", [line for line in log.read_text().splitlines() if "panicked" in line], [])
