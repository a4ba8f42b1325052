"""Clusters from `seawall dev` with a store, and what all cases need."""

import argparse
import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from testkit.report import scratch
from testkit.seawall import Dev
from testkit.stores import Store

PORT_BASE = 28500
PORTS = 200
# Most cases are about something else than the default interval, and would only wait for it.
QUICK = "backup.interval.ms=200"
RESTORE = "backup restore --store far"
NOW = "--execute --yes"


def has_namespaces(what: str) -> bool:
    if subprocess.run(["unshare", "-rnm", "true"], capture_output=True, check=False).returncode:
        print(f"NOT TESTED: {what}: this machine permits no namespaces")
        return False
    return True


class Cluster(Dev):
    """Before it is started, it runs the commands that need no cluster."""

    def __init__(self, options: argparse.Namespace, folder: Path, *arguments: str) -> None:
        super().__init__(options.program, folder, *arguments, logs=options.logs and f"{options.logs}/{folder.parent.name}-{folder.name}")
        self.patience, self.is_verbose = options.patience, options.verbose

    def add_store(self, store: Store) -> None:
        self.configure("store.far", store.keys)

    def back_up(self, store: Store, settings: str = QUICK) -> None:
        self.add_store(store)
        if settings:
            self.command(f"config set {settings}")
        self.command("backup start --store far")

    def pin(self, name: str) -> Any:
        return self.view(f"backup pin {name}")["cut"]

    def status(self) -> Any:
        return self.view("backup status")

    def findings(self) -> list[Any]:
        """Those about backup and restore. Others depend on the machine, such as how full its disk is."""
        return [finding for finding in self.health()["findings"] if finding["kind"].startswith(("backup", "restore"))]

    def await_finding(self, kind: str, level: str, *words: str) -> None:
        def is_it(finding: Any) -> bool:
            return (finding["kind"], finding["level"]) == (kind, level) and all(word in json.dumps(finding) for word in words)

        self.wait(lambda: f"health reports {kind} as {level} with {words}: {self.findings()}", lambda: any(map(is_it, self.findings())))

    def await_sound(self, rpo_seconds: float | None = 3, *notes: str) -> None:
        """Waits until health has only these findings about backup or restore, and shows at most this RPO. None: it shows none."""

        def is_sound() -> bool:
            health = self.health()
            rpo = health.get("backup", {}).get("rpo_seconds")
            is_recent = rpo is None if rpo_seconds is None else rpo is not None and rpo <= rpo_seconds
            return is_recent and "healthy" in health and tuple(finding["kind"] for finding in self.findings()) == notes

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
        words = f"--controllers 1 --port-base {PORT_BASE + self.count * PORTS} {arguments}".split()
        return self.cleanup.enter_context(Cluster(self.options, self.folder / f"cluster-{self.count}", *words))

    def small_node(self, store: Store, megabytes: int) -> Cluster:
        """A standalone node with this store, on a disk of its own in memory."""
        disk, node = self.folder / "disk", Cluster(self.options, self.folder / "small")
        disk.mkdir()
        node.connect_to([f"127.0.0.1:{PORT_BASE}"])
        script, log = f'mount -t tmpfs -o size={megabytes}m small {disk} && exec "$@"', node.folder / "node.log"
        command = ["unshare", "-rm", "sh", "-c", script, "sh", node.program, "standalone", "--listen", node.bootstrap, "--data-dir", f"{disk}/data"]
        with log.open("w") as file:
            process = subprocess.Popen(command, env=self.tools.environment | store.variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        node.wait(log.read_text, lambda: "  bootstrap  " in log.read_text())
        return node

    def verify(self, store: Store, more: str = "") -> None:
        self.tools.command(f"backup verify {store.options} --read-data {more}")


@contextmanager
def site(options: argparse.Namespace, name: str) -> Iterator[Site]:
    with scratch(name) as folder, ExitStack() as cleanup:
        yield Site(options, folder, cleanup)
