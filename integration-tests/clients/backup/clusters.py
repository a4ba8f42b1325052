"""Clusters from `seawall dev` with a store, and what all cases need."""

import argparse
import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from regions import Dev, Failure, output, wait_for
from stores import Store

PORT_BASE = 28500
PORTS = 200
# Most cases are about something else than the default interval, and would only wait for it.
QUICK = "backup.interval.ms=200"
RESTORE = "backup restore --store far"
NOW = "--execute --yes"


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"{what}: found {str(found)[:600]}, expected {str(expected)[:600]}")


def refusal(done: subprocess.CompletedProcess[str], code: int, *words: str) -> str:
    """Checks that a command has ended with this code, and has said these words."""
    said = done.stdout + done.stderr
    if done.returncode != code or not all(word in said for word in words):
        raise Failure(f"{' '.join(done.args)} had to end with {code} and say {words}, but has ended with {done.returncode}: {said}")
    return said


def has_namespaces(what: str) -> bool:
    if subprocess.run(["unshare", "-rnm", "true"], capture_output=True, check=False).returncode:
        print(f"NOT TESTED: {what}: this machine permits no namespaces")
        return False
    return True


class Cluster(Dev):
    """Before it is started, it runs the commands that need no cluster."""

    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        folder.mkdir()
        super().__init__(options.program, folder)
        self.options, self.brokers = options, ""

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        began, done = time.monotonic(), super().execute(*words)
        if self.options.verbose:
            said = (done.stdout + done.stderr)[:1500]
            print(f"$ seawall {' '.join(words)}\n{said}[exit {done.returncode}, {time.monotonic() - began:.1f} s]", flush=True)
        return done

    def start(self, arguments: str) -> None:
        self.dev(f"--no-kafka-port --no-console --detach {arguments}")
        self.brokers = ",".join(node["address"] for node in self.nodes("broker"))
        self.environment["SEAWALL_BOOTSTRAP"] = self.brokers
        if "--secure" in arguments:
            files = {"TLS_CA": "tls/ca.pem", "PASSWORD_FILE": "users/admin.password"}
            self.environment |= {f"SEAWALL_BOOTSTRAP_{key}": str(self.folder / "dev" / file) for key, file in files.items()}
            self.environment["SEAWALL_BOOTSTRAP_USER"] = "admin"

    def log_in(self, user: str, password: str) -> None:
        """Lets Kafka's clients use this user."""
        self.login = {"security.protocol": "sasl_ssl", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}
        self.login["ssl.ca.location"] = self.environment["SEAWALL_BOOTSTRAP_TLS_CA"]

    @property
    def client(self) -> dict[str, Any]:
        return {"bootstrap.servers": self.brokers, "log_level": 0, **self.login}

    def nodes(self, role: str | None = None) -> list[Any]:
        return [node for node in json.loads(self.dev("status --output json")) if role in (None, node["role"])]

    def pids(self, role: str | None = None) -> list[int]:
        return [node["pid"] for node in self.nodes(role) if node["pid"]]

    def crash(self, pids: list[int]) -> float:
        """Kills these nodes at once, and returns when that was."""
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        return time.monotonic()

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return self.execute(*line.split())

    def command(self, line: str) -> str:
        return output(self.attempt(line))

    def view(self, line: str, code: int = 0) -> Any:
        done = self.attempt(f"{line} --output json")
        refusal(done, code)
        return json.loads(done.stdout)

    def refuses(self, line: str, code: int, *words: str) -> str:
        return refusal(self.attempt(line), code, *words)

    def wait(self, what: str | Callable[[], str], condition: Callable[[], bool]) -> None:
        wait_for(what, self.options.patience, condition, 0.2)

    def add_store(self, store: Store, name: str = "far") -> None:
        """As the manual does it: in the files of running brokers."""
        for file in self.folder.glob("dev/broker-*/node.toml"):
            others = [line for line in file.read_text().splitlines(keepends=True) if not line.startswith(f'"store.{name}.')]
            file.with_suffix(".new").write_text("".join(others) + store.settings(name))
            file.with_suffix(".new").replace(file)

    def back_up(self, store: Store, settings: str = QUICK) -> None:
        self.add_store(store)
        if settings:
            self.command(f"config set {settings}")
        self.command("backup start --store far")

    def pin(self, name: str) -> Any:
        return self.view(f"backup pin {name}")["cut"]

    def status(self) -> Any:
        return self.view("backup status")

    def health(self) -> Any:
        return json.loads(self.attempt("cluster health --output json").stdout or '{"findings": []}')

    def findings(self) -> list[Any]:
        """Those about backup and restore. Others depend on the machine, such as how full its disk is."""
        return [finding for finding in self.health()["findings"] if finding["kind"].startswith(("backup", "restore"))]

    def await_finding(self, kind: str, level: str, *words: str) -> None:
        def is_it(finding: Any) -> bool:
            return (finding["kind"], finding["level"]) == (kind, level) and all(word in json.dumps(finding) for word in words)

        self.wait(lambda: f"health reports {kind} as {level} with {words}: {self.findings()}", lambda: any(map(is_it, self.findings())))

    def await_sound(self, rpo_seconds: float | None = 3) -> None:
        """Waits until health has no finding about backup or restore, and shows at most this RPO. None: it shows none."""

        def is_sound() -> bool:
            health = self.health()
            rpo = health.get("backup", {}).get("rpo_seconds")
            is_recent = rpo is None if rpo_seconds is None else rpo is not None and rpo <= rpo_seconds
            return is_recent and "healthy" in health and not self.findings()

        self.wait(lambda: f"health has no complaint: {self.health()}", is_sound)


class Site:
    """A folder for one case, with a key for its backups."""

    def __init__(self, options: argparse.Namespace, folder: Path, cleanup: ExitStack) -> None:
        self.options, self.folder, self.cleanup, self.count = options, folder, cleanup, 0
        self.tools = Cluster(options, folder / "tools")
        self.key = self.new_key("backup.key")

    def new_key(self, name: str) -> dict[str, str]:
        self.tools.command(f"backup keygen {self.folder / name}")
        return {"key.file": str(self.folder / name)}

    def bucket(self, name: str, *options: str) -> Store:
        store: Store = self.options.minio.bucket(name, *options)
        return store.but(self.key)

    def cluster(self, arguments: str = "") -> Cluster:
        """A new one with one controller, on ports of its own."""
        self.count += 1
        cluster = Cluster(self.options, self.folder / f"cluster-{self.count}")
        self.cleanup.callback(self.destroy, cluster)
        cluster.start(f"--controllers 1 --port-base {PORT_BASE + self.count * PORTS} {arguments}")
        return cluster

    def small_node(self, store: Store, megabytes: int) -> Cluster:
        """A standalone node with this store, on a disk of its own in memory."""
        disk, node = self.folder / "disk", Cluster(self.options, self.folder / "small")
        disk.mkdir()
        node.brokers = node.environment["SEAWALL_BOOTSTRAP"] = f"127.0.0.1:{PORT_BASE}"
        script, log = f'mount -t tmpfs -o size={megabytes}m small {disk} && exec "$@"', node.folder / "node.log"
        command = ["unshare", "-rm", "sh", "-c", script, "sh", node.program, "standalone", "--listen", node.brokers, "--data-dir", f"{disk}/data"]
        with log.open("w") as file:
            process = subprocess.Popen(command, env=self.tools.environment | store.variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        node.wait(log.read_text, lambda: "  bootstrap  " in log.read_text())
        return node

    def destroy(self, cluster: Cluster) -> None:
        cluster.purge(self.options.logs and f"{self.options.logs}/{self.folder.name}-{cluster.folder.name}")

    def verify(self, store: Store, more: str = "") -> None:
        self.tools.command(f"backup verify {store.options} --read-data {more}")


@contextmanager
def site(options: argparse.Namespace, name: str) -> Iterator[Site]:
    with tempfile.TemporaryDirectory(prefix=f"seawall-{name}-") as folder, ExitStack() as cleanup:
        yield Site(options, Path(folder), cleanup)
