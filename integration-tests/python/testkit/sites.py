"""A new cluster in one of the manual's layouts, with default settings and each node on a machine of its own."""

import json
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from .checks import Failure, run, wait_for
from .network import Network
from .seawall import Seawall

Places = list[tuple[int, int]]  # data centre and rack
TWO_BY_TWO: Places = [(1, 1), (1, 2), (2, 1), (2, 2)]
ONE_EACH: Places = [(1, 1), (2, 1), (3, 1)]
# The places of the controllers, and those of the brokers.
LAYOUTS: dict[str, tuple[Places, Places]] = {
    "3dc": (ONE_EACH, [*TWO_BY_TWO, (3, 1), (3, 2)]),
    "3dc-small": (ONE_EACH, ONE_EACH),
    "2.5dc": ([*TWO_BY_TWO, (3, 1)], TWO_BY_TWO),
    "2dc": (TWO_BY_TWO, TWO_BY_TWO),
}
CLIENT_PORT, CONTROLLER_PORT, INTERNAL_PORT, METRICS_PORT = 9092, 9093, 9094, 9100


@dataclass
class Node:
    role: str
    id: int
    dc: int
    rack: int
    folder: Path
    process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        return f"198.18.{self.dc}.{self.id + (100 if self.role == 'broker' else 10)}"

    @property
    def locality(self) -> str:
        return f"eu/dc{self.dc}/r{self.rack}"

    @property
    def config(self) -> Path:
        return self.folder.with_suffix(".toml")

    def send(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)


class Sites(Seawall):
    def __init__(self, program: str, network: Network, layout: str, small_disk: int | None = None) -> None:
        """`small_disk` is the id of a broker that gets a file system of its own."""
        super().__init__(program, Path(tempfile.mkdtemp(prefix="seawall-datacentres-")))
        self.network, self.id = network, self.new_id()
        self.mounts: list[Path] = []
        controllers, brokers = LAYOUTS[layout]
        self.controllers = [Node("controller", n, *place, self.folder / f"c{n}") for n, place in enumerate(controllers, 1)]
        self.brokers: list[Node] = []
        voters = [f"{node.id}@{node.address}:{CONTROLLER_PORT}@{node.locality}#{self.new_id()}" for node in self.controllers]
        for node in self.controllers:
            listen = f"{node.address}:{CONTROLLER_PORT}"
            self.prepare(node, {"listen": listen, "advertise": listen, "voters": voters})
        self.start(self.controllers)
        self.add_brokers(brokers, small_disk)

    def new_id(self) -> str:
        return self.command("format --new-id").strip()

    def add_brokers(self, places: Places, small_disk: int | None = None) -> None:
        new = [Node("broker", n, *place, self.folder / f"b{n}") for n, place in enumerate(places, len(self.brokers) + 1)]
        controllers = [f"{node.address}:{CONTROLLER_PORT}" for node in self.controllers]
        for node in new:
            if node.id == small_disk:
                self.mount_disk(node.folder)
            listeners = {"client.listen": f"{node.address}:{CLIENT_PORT}", "internal.listen": f"{node.address}:{INTERNAL_PORT}"}
            self.prepare(node, {**listeners, "controllers": controllers, "shards": 1})
        self.start(new)
        self.brokers += new
        self.connect_to([f"{node.address}:{CLIENT_PORT}" for node in self.brokers])
        wait_for("all brokers are active", 60, self.has_started)

    def has_started(self) -> bool:
        for node in self.nodes():
            if node.process and node.process.poll() is not None:
                raise Failure(f"{node.role} {node.id} has ended: {node.folder.with_suffix('.log').read_text()[-1000:]}")
        return self.attempt("broker list --timeout 1s").stdout.count(" active") == len(self.brokers)

    def mount_disk(self, at: Path) -> None:
        image = str(at.with_suffix(".img"))
        at.mkdir()
        run("truncate", "--size", "2G", image)
        run("mkfs.ext4", "-q", "-m0", image)
        run("mount", "-o", "loop", image, str(at))
        self.mounts.append(at)

    def prepare(self, node: Node, settings: dict[str, object]) -> None:
        common = {"node.id": node.id, "node.locality": node.locality, "data.dir": str(node.folder / "data")}
        common["metrics.listen"] = f"{node.address}:{METRICS_PORT}"
        node.folder.mkdir(exist_ok=True)
        node.config.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in (common | settings).items()))
        run(*self.network.on(node.address), self.program, "format", node.role, "--config", str(node.config), "--cluster-id", self.id)

    def start(self, nodes: Iterable[Node]) -> None:
        for node in nodes:
            with node.folder.with_suffix(".log").open("a") as log:
                command = [*self.network.on(node.address), self.program, node.role, "--config", str(node.config)]
                node.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, nodes: list[Node]) -> None:
        for node in nodes:
            node.send(signal.SIGKILL)
        for node in nodes:
            if node.process:
                node.process.wait()
            node.process = None

    def restart(self, brokers: list[Node]) -> None:
        self.kill(brokers)
        others = len(self.brokers) - len(brokers)
        wait_for("the brokers are fenced", 60, lambda: self.attempt("broker list").stdout.count(" active") == others)
        self.start(brokers)

    def remove(self, keep_logs: bool) -> None:
        self.kill(self.nodes())
        for at in self.mounts:
            run("umount", "--lazy", str(at))
        for path in self.folder.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif not keep_logs or path.suffix not in (".log", ".history"):
                path.unlink()
        if not keep_logs:
            self.folder.rmdir()

    def nodes(self, dc: int | None = None) -> list[Node]:
        return [node for node in self.controllers + self.brokers if dc in (None, node.dc)]

    def active_controller(self) -> Node:
        active: int = self.view("cluster status")["active_controller"]
        return self.controllers[active - 1]
