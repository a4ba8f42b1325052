"""A dev cluster in a scratch folder, consoles in front of it, and calls of their API. It talks only to processes that it has started."""

import contextlib
import http.cookiejar
import json
import os
import random
import re
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

# Long enough for a slow, busy machine. Only a failing test waits that long.
PATIENCE_S = 90
# A dev cluster uses ports up to this far above its base.
PORTS = 1000


def wait_for(what: str, probe: Callable[[], T | None], patience_s: float = PATIENCE_S) -> T:
    """Repeats `probe` until it returns something true."""
    deadline = time.monotonic() + patience_s
    while not (found := probe()):
        assert time.monotonic() < deadline, f"waited {patience_s} s for {what}"
        time.sleep(0.2)
    return found


def equal(found: object, expected: object) -> None:
    assert found == expected, f"found {found!r}, expected {expected!r}"


def is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind(("127.0.0.1", port))
        return True
    return False


def free_ports() -> int:
    """The first of `PORTS` free ports, below those that the kernel gives to clients."""
    bases = random.sample(range(10_000, 31_000, PORTS), 20)
    return next(base for base in bases if all(is_free(port) for port in range(base, base + PORTS)))


class Refused(Exception):
    """The console has answered with an error."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(f"{kind}: {message}")
        self.kind = kind


def refusal(call: Callable[[], object]) -> str:
    """The kind of error with which the console answers."""
    try:
        answer = call()
    except Refused as refused:
        return refused.kind
    raise AssertionError(f"it was not refused: {answer!r}")


class Console:
    """The API of one console, as one visitor."""

    def __init__(self, url: str, pid: int) -> None:
        self.url, self.pid = url, pid
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        self.opener = urllib.request.build_opener(cookies, urllib.request.ProxyHandler({}))

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        os.kill(self.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.pid, signal.SIGCONT)

    def fetch(self, path: str, body: bytes | None = None) -> bytes:
        headers = {"X-Seawall-Console": "1", "Content-Type": "application/json", "Origin": self.url}
        try:
            with self.opener.open(urllib.request.Request(f"{self.url}/api/{path}", body, headers), timeout=PATIENCE_S) as answer:
                return bytes(answer.read())
        except urllib.error.HTTPError as answer:
            error = json.load(answer)["error"]
            raise Refused(error["kind"], error["message"]) from None

    def get(self, path: str, /, **query: object) -> Any:
        return json.loads(self.fetch(f"{path}?{urllib.parse.urlencode(query)}"))

    def post(self, path: str, /, **body: object) -> Any:
        return json.loads(self.fetch(path, json.dumps(body).encode()))

    def records(self, topic: str, **request: object) -> list[Any]:
        """All records of a listing."""
        records, cursor = [], None
        while True:
            page = self.post("records", topic=topic, cursor=cursor, **request)
            equal(page["problems"], [])
            records += page["records"]
            if (cursor := page["cursor"]) is None:
                equal(page["offsets_done"], page["offsets_total"])
                return records


class Cluster:
    """Commands find it, with its certificates and its administrator's login, as they find any dev cluster."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.program, self.folder, self.data = program, folder, folder / "dev"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("SEAWALL_")}
        self.environment = inherited | {"XDG_STATE_HOME": str(folder / "state"), "PATH": f"{folder}:{os.environ['PATH']}"}
        (folder / "seawall").symlink_to(program)

    def execute(self, *command: str | Path, stdin: bytes = b"") -> str:
        done = subprocess.run(command, input=stdin, capture_output=True, cwd=self.folder, env=self.environment, timeout=600, check=False)
        assert done.returncode == 0, f"{command} has exited with {done.returncode}: {done.stderr.decode()}"
        return done.stdout.decode()

    def run(self, *arguments: str, stdin: bytes = b"") -> str:
        return self.execute(self.program, *arguments, stdin=stdin)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.run("-o", "json", *arguments))

    def dev(self, *arguments: str) -> str:
        return self.run("dev", *arguments, "--data-dir", str(self.data))

    def bootstrap(self) -> str:
        return ",".join(json.loads((self.folder / "state/seawall/dev.json").read_text())["bootstrap"])

    def password(self, user: str) -> str:
        return (self.data / f"users/{user}.password").read_text().strip()

    def fill(self, topic: str, values: list[str], partitions: int = 1) -> None:
        """Creates a topic, and writes the values to its first partition."""
        self.run("topic", "create", topic, "--partitions", str(partitions), "--wait", f"{PATIENCE_S}s")
        self.run("produce", topic, "--partition", "0", stdin="".join(f"{value}\n" for value in values).encode())

    def commit(self, group: str, topic: str, to: str) -> None:
        self.run("group", "reset-offsets", "--topic", topic, "--to", to, "--execute", "--timeout", f"{PATIENCE_S}s", "--", group)

    def committed(self, group: str) -> list[int]:
        return [row["current_offset"] for row in self.json("group", "describe", "--", group)["groups"][0]["partitions"]]

    @contextlib.contextmanager
    def console(self, *options: str) -> Iterator[Console]:
        with tempfile.NamedTemporaryFile(dir=self.folder) as log:
            command = [str(self.program), "console", "--listen", "127.0.0.1:0", *options]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment)

            def address() -> re.Match[str] | None:
                printed = Path(log.name).read_text()
                assert process.poll() is None, f"the console has stopped: {printed}"
                return re.search(r"(http://127\.0\.0\.1:\d+)\D", printed)

            try:
                yield Console(wait_for("the console's address", address)[1], process.pid)
                address()
            finally:
                process.kill()
                process.wait()


@contextlib.contextmanager
def dev_cluster(program: Path, *options: str) -> Iterator[Cluster]:
    """`{folder}` in an option stands for the scratch folder."""
    with tempfile.TemporaryDirectory(prefix="seawall-console-") as folder:
        cluster = Cluster(program, Path(folder))
        try:
            filled = [option.format(folder=folder) for option in options]
            cluster.dev("--detach", "--no-console", "--no-kafka-port", "--port-base", str(free_ports()), *filled)
            yield cluster
        finally:
            if cluster.data.exists():
                cluster.dev("purge")
