"""Two linked clusters from `seawall dev --layout 2regions`, and what all events need."""

import argparse
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LINK = "dr"
PORT_BASE = 28100
COMMAND_SECONDS = 120


class Failure(Exception):
    """Something that had to happen did not."""


@dataclass(frozen=True)
class Figure:
    what: str
    value: float
    goal: float | None = None
    more_is_better: bool = False

    @property
    def is_missed(self) -> bool:
        return self.goal is not None and (self.value < self.goal if self.more_is_better else self.value > self.goal)


def wait_for(what: str | Callable[[], str], seconds: float, condition: Callable[[], bool], pause: float = 0.1) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"not within {seconds} s: {what if isinstance(what, str) else what()}")
        time.sleep(pause)


def other(region: str) -> str:
    return "west" if region == "east" else "east"


class Dev:
    """What `seawall dev` runs in a folder."""

    def __init__(self, program: str, folder: Path) -> None:
        self.program, self.folder = program, folder
        # Nodes would read these variables as settings. And the machine's own dev cluster has to stay the one that commands find.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SEAWALL_")}
        self.environment["XDG_STATE_HOME"] = str(folder / "state")
        # The settings with which librdkafka logs in.
        self.login: dict[str, str] = {}

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [self.program, *words]
        return subprocess.run(command, env=self.environment, input="", text=True, capture_output=True, timeout=COMMAND_SECONDS, check=False)

    def dev(self, line: str) -> str:
        return output(self.execute("dev", *line.split(), "--data-dir", str(self.folder / "dev")))

    def purge(self, logs: str | None) -> None:
        """Kills the nodes and deletes their data. All logs in the folder are copied to `logs` first."""
        for log in self.folder.rglob("*.log") if logs else []:
            if logs and "data" not in log.relative_to(self.folder).parts:
                Path(logs).mkdir(parents=True, exist_ok=True)
                shutil.copy(log, Path(logs) / "-".join(log.relative_to(self.folder).parts))
        self.execute("dev", "purge", "--data-dir", str(self.folder / "dev"))


class Regions(Dev):
    """The regions `east` and `west`. Unless they are started with `--no-link`, east owns a link for everything."""

    def __init__(self, program: str, folder: Path) -> None:
        super().__init__(program, folder)
        self.brokers: dict[str, str] = {}

    def nodes(self, region: str, role: str | None = None) -> list[Any]:
        """What `seawall dev status` says about them, such as `pid`, `address` and `metrics`."""
        nodes = json.loads(self.dev("status --output json"))
        return [node for node in nodes if node["region"] == region and role in (None, node["role"])]

    def bootstrap(self, *regions: str) -> str:
        for region in set(regions) - set(self.brokers):
            self.brokers[region] = ",".join(node["address"] for node in self.nodes(region, "broker"))
        return ",".join(self.brokers[region] for region in regions)

    def attempt(self, region: str, line: str) -> subprocess.CompletedProcess[str]:
        return self.execute("-b", self.bootstrap(region), *line.split())

    def command(self, region: str, line: str) -> str:
        return output(self.attempt(region, line))

    def view(self, region: str, line: str) -> Any:
        return json.loads(self.command(region, f"{line} --output json"))

    def link(self, region: str) -> Any:
        """What `seawall link describe` says. Empty while that fails."""
        described = self.attempt(region, f"link describe {LINK} --output json").stdout
        return json.loads(described) if described.strip() else {}

    def await_mirror(self, mirror: str, topics: int, seconds: float = 60) -> None:
        """Waits until the mirror has a recent cut with this many topics."""

        def is_current() -> bool:
            link = self.link(mirror)
            complete = sum(topic["complete"] for topic in link.get("topics", []))
            return link.get("state") == "mirroring" and complete >= topics and link["rpo_seconds"] is not None and link["rpo_seconds"] < 3

        wait_for(lambda: f"{mirror} has caught up:\n{self.attempt(mirror, f'link describe {LINK}').stdout}", seconds, is_current, 0.25)


def output(done: subprocess.CompletedProcess[str]) -> str:
    if done.returncode:
        raise Failure(f"{' '.join(done.args)} has ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def started(options: argparse.Namespace, arguments: str = "") -> Iterator[Regions]:
    """New regions, which are removed afterwards. `arguments` are further ones for `seawall dev`. The WAN has 150 ms by default."""
    with tempfile.TemporaryDirectory(prefix="seawall-links-") as folder:
        regions = Regions(options.program, Path(folder))
        try:
            regions.dev(f"--layout 2regions --port-base {PORT_BASE} --no-kafka-port --no-console --detach {arguments}")
            yield regions
        finally:
            regions.purge(options.logs)
