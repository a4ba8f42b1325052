"""The failures. Each is a context manager: entering causes it, and leaving repairs what an operator would have to repair."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from testkit.checks import run
from testkit.sites import Node, Sites

# How long the operator of two data centres takes to decide. Nothing can happen meanwhile, so a short time shows as much as a long one.
OPERATOR_SECONDS = 4
# How long a failure lasts at least, so that its pause has begun: processes that end are missed at once, and other failures take a while.
CLEAN_SECONDS, UNCLEAN_SECONDS = 2, 4


def site(dc: int) -> list[str]:
    return [f"198.18.{dc}.0/24"]


@contextmanager
def killed(cluster: Sites, nodes: list[Node]) -> Iterator[None]:
    cluster.kill(nodes)
    yield
    cluster.start(nodes)


@contextmanager
def cut(cluster: Sites, these: list[str], those: list[str], both_ways: bool = True) -> Iterator[None]:
    cluster.network.cut(these, those, both_ways)
    try:
        yield
    finally:
        cluster.network.heal()


def kill_rack(cluster: Sites, victim: Node) -> AbstractContextManager[None]:
    return killed(cluster, [node for node in cluster.nodes(victim.dc) if node.rack == victim.rack])


def kill_dc(cluster: Sites, victim: Node) -> AbstractContextManager[None]:
    return killed(cluster, cluster.nodes(victim.dc))


def cut_dc(cluster: Sites, victim: Node) -> AbstractContextManager[None]:
    return cut(cluster, site(victim.dc), [network for dc in range(4) if dc != victim.dc for network in site(dc)])


@contextmanager
def freeze_dc(cluster: Sites, victim: Node) -> Iterator[None]:
    for node in cluster.nodes(victim.dc):
        node.send(signal.SIGSTOP)
    yield
    for node in cluster.nodes(victim.dc):
        node.send(signal.SIGCONT)


def cut_link(cluster: Sites, victim: Node) -> AbstractContextManager[None]:
    return cut(cluster, site(victim.dc), site(3 - victim.dc))


def cut_link_one_way(cluster: Sites, victim: Node) -> AbstractContextManager[None]:
    return cut(cluster, site(victim.dc), site(3 - victim.dc), both_ways=False)


def cut_leader(cluster: Sites, victim: Node) -> AbstractContextManager[None]:
    return cut(cluster, [victim.address], [broker.address for broker in cluster.brokers if broker is not victim])


@contextmanager
def hang_syncs(_: Sites, victim: Node) -> Iterator[None]:
    assert victim.process
    calls = "fsync,fdatasync"
    delay = ["-e", f"trace={calls}", "-e", f"inject={calls}:delay_enter=600s"]
    tracer = subprocess.Popen(["strace", "-f", "-qq", "-o", os.devnull, *delay, "-p", str(victim.process.pid)], stderr=subprocess.DEVNULL)
    try:
        yield
    finally:
        tracer.kill()
        tracer.wait()


@contextmanager
def fill_disk(_: Sites, victim: Node) -> Iterator[None]:
    assert victim.folder.is_mount(), "only a file system that was made for this run is filled"
    space, filler = os.statvfs(victim.folder), victim.folder / "filler"
    run("fallocate", "--length", str(space.f_bavail * space.f_frsize - 2**21), str(filler))
    yield
    filler.unlink()


@contextmanager
def freeze_disk(_: Sites, victim: Node) -> Iterator[None]:
    assert victim.folder.is_mount(), "only a file system that was made for this run is frozen"
    run("fsfreeze", "--freeze", str(victim.folder))
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", str(victim.folder))


@dataclass(frozen=True)
class Event:
    layout: str
    fault: Callable[[Sites, Node], AbstractContextManager[None]]
    goal_seconds: float
    is_silent: bool = False  # Clients get no answer and no error, so they need the documented settings.
    needs_small_disk: bool = False
    # The brokers that gave way are taken back only after a wait, which doubles with each relapse.
    is_held: bool = False

    @property
    def least_seconds(self) -> float:
        return UNCLEAN_SECONDS if self.is_silent or self.is_held else CLEAN_SECONDS

    def operate(self, cluster: Sites, victim: Node) -> float | None:
        """Does what this layout needs an operator for, and returns when the command was given."""
        if self.layout != "2dc":
            return None
        time.sleep(OPERATOR_SECONDS)
        given = time.monotonic()
        cluster.command(f"dc failover --lost eu/dc{victim.dc} --yes")
        return given


# Runs only if it is named, because it needs Java and Go. See silence.py.
ALL_CLIENTS = "all-clients"
EVENTS = {
    "3dc-kill-rack": Event("3dc", kill_rack, 3),
    "3dc-kill-dc": Event("3dc", kill_dc, 3),
    "3dc-cut-dc": Event("3dc", cut_dc, 6, is_silent=True),
    "3dc-freeze-dc": Event("3dc", freeze_dc, 6, is_silent=True),
    "2.5dc-kill-rack": Event("2.5dc", kill_rack, 3),
    "2.5dc-kill-dc": Event("2.5dc", kill_dc, 3),
    "2.5dc-cut-dc": Event("2.5dc", cut_dc, 6, is_silent=True),
    "2.5dc-freeze-dc": Event("2.5dc", freeze_dc, 6, is_silent=True),
    "2.5dc-cut-link": Event("2.5dc", cut_link, 10, is_held=True),
    "2.5dc-cut-link-one-way": Event("2.5dc", cut_link_one_way, 10, is_held=True),
    "cut-leader": Event("3dc-small", cut_leader, 8, is_held=True),
    "hang-syncs": Event("3dc-small", hang_syncs, 8, is_held=True),
    "fill-disk": Event("3dc-small", fill_disk, 8, needs_small_disk=True, is_held=True),
    "freeze-disk": Event("3dc-small", freeze_disk, 8, needs_small_disk=True, is_held=True),
    "2dc-kill-dc": Event("2dc", kill_dc, 10),
    "2dc-cut-dc": Event("2dc", cut_dc, 10, is_silent=True),
    ALL_CLIENTS: Event("3dc", cut_dc, 6, is_silent=True),
}
