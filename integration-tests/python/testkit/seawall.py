"""Runs the commands of `seawall`, and starts clusters with `seawall dev`."""

import json
import os
import signal
import subprocess
import time
from pathlib import Path
from typing import Any, Self

from .checks import Done, output, refusal, wait_for
from .cluster import Cluster, free_ports, keep_logs

LINK = "dr"
# Enough for two regions.
PORTS = 400


class Seawall(Cluster):
    """A command is a line, which is split at spaces, and further words, which are not."""

    command_seconds = 120
    is_verbose = False

    def __init__(self, program: str | Path, folder: Path) -> None:
        super().__init__(folder)
        self.program = os.path.abspath(program)
        # Nodes would read these variables as settings. And commands must find this folder's dev cluster, never the machine's own.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("SEAWALL_")}
        self.environment["XDG_STATE_HOME"] = str(folder / "state")

    def connect_to(self, addresses: list[str]) -> None:
        self.bootstrap = self.environment["SEAWALL_BOOTSTRAP"] = ",".join(addresses)

    def attempt(self, line: str, *words: str, stdin: bytes = b"") -> Done:
        began, command = time.monotonic(), [self.program, *line.split(), *words]
        raw = subprocess.run(command, env=self.environment, input=stdin, capture_output=True, timeout=self.command_seconds, check=False)
        done = Done(command, raw.returncode, raw.stdout.decode(), raw.stderr.decode())
        if self.is_verbose:
            said = (done.stdout + done.stderr)[:1500]
            print(f"$ {' '.join(command)}\n{said}[exit {done.returncode}, {time.monotonic() - began:.1f} s]", flush=True)
        return done

    def command(self, line: str, *words: str, stdin: bytes = b"") -> str:
        return output(self.attempt(line, *words, stdin=stdin))

    def view(self, line: str, *words: str, code: int = 0) -> Any:
        return json.loads(output(self.attempt(f"--output json {line}", *words), code))

    def refuses(self, line: str, code: int, *words: str) -> str:
        return refusal(self.attempt(line), code, *words)

    def health(self) -> Any:
        return json.loads(self.attempt("cluster health --output json").stdout or '{"findings": []}')

    def link(self) -> Any:
        """What `seawall link describe` says. Empty while that fails."""
        return json.loads(self.attempt(f"link describe {LINK} --output json").stdout.strip() or "{}")

    def await_mirror(self, topics: int, seconds: float = 60) -> None:
        """Waits until this cluster is a mirror that has a recent cut with this many topics."""

        def is_current() -> bool:
            link = self.link()
            complete = sum(topic["complete"] for topic in link.get("topics", []))
            return link.get("state") == "mirroring" and complete >= topics and link["rpo_seconds"] is not None and link["rpo_seconds"] < 3

        wait_for(lambda: f"the mirror has caught up:\n{self.attempt(f'link describe {LINK}').stdout}", seconds, is_current, 0.25)

    def resync(self) -> Any:
        """Makes this former owner the mirror, and returns the report."""
        wait_for(lambda: f"the former owner is fenced: {self.link()}", 60, lambda: self.link().get("state") == "fenced", 0.25)
        return self.view(f"link resync {LINK} --yes")


class Dev(Seawall):
    """What `seawall dev` runs with these arguments, inside of a `with` block. `logs` is a folder that gets all logs at the end."""

    def __init__(self, program: str | Path, folder: Path, *arguments: str, logs: str | Path | None = None) -> None:
        super().__init__(program, folder)
        self.arguments, self.logs, self.data = list(arguments), logs, folder / "dev"
        # If there are two, the one that commands and clients use.
        self.region = "east"

    def __enter__(self) -> Self:
        try:
            has_ports = any(argument.startswith("--port-base") for argument in self.arguments)
            self.start(*self.arguments, *([] if has_ports else [f"--port-base={free_ports(PORTS)}"]))
        except BaseException:
            self.destroy()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.destroy()

    def destroy(self) -> None:
        keep_logs(self.folder, self.logs)
        if any((self.data / name).exists() for name in ("dev.json", "regions.json")):
            self.dev("purge")

    def dev(self, line: str, *words: str) -> str:
        return self.command(f"dev {line}", *words, "--data-dir", str(self.data))

    def start(self, *arguments: str) -> None:
        # Older programs lack these flags, along with what they switch off.
        offered = self.command("dev --help")
        self.dev("--detach", *(flag for flag in ("--no-console", "--no-kafka-port") if flag in offered), *arguments)
        self.bootstrap = ",".join(self.addresses("broker"))

    def in_region(self, region: str) -> Dev:
        part = Dev(self.program, self.folder)
        part.region = region
        part.connect_to(part.addresses("broker"))
        return part

    def nodes(self, role: str | None = None) -> list[Any]:
        """What `seawall dev status` says about them, such as `id`, `pid` and `metrics`."""
        nodes = json.loads(self.dev("status --output json"))
        return [node for node in nodes if role in (None, node["role"]) and node.get("region") in (None, self.region)]

    def addresses(self, role: str) -> list[str]:
        return [node["address"] for node in self.nodes(role)]

    def pids(self, role: str | None = None) -> list[int]:
        return [node["pid"] for node in self.nodes(role) if node["pid"]]

    def pid(self, broker: int) -> int:
        return next(int(node["pid"]) for node in self.nodes("broker") if node["id"] == broker)

    def password(self, user: str) -> str:
        return (self.data / f"users/{user}.password").read_text().strip()

    def log_in(self, user: str, password: str) -> None:
        """Lets Kafka's clients use this user."""
        self.security = {"security.protocol": "sasl_ssl", "ssl.ca.location": str(self.data / "tls/ca.pem")}
        self.security |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": password}

    def configure(self, prefix: str, keys: dict[str, str]) -> None:
        """Replaces a store or a peer as the manual does it: in the files of running brokers."""
        for file in self.data.glob("broker-*/node.toml"):
            lines = [line for line in file.read_text().splitlines() if not line.startswith(f'"{prefix}.')]
            lines += [f'"{prefix}.{key}" = {json.dumps(value)}' for key, value in keys.items()]
            file.with_suffix(".new").write_text("\n".join(lines) + "\n")
            file.with_suffix(".new").replace(file)


def crash(pids: list[int]) -> float:
    """Kills them all at once, and returns when that was. `seawall dev kill` waits for each node, so the others would go on meanwhile."""
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    return time.monotonic()
