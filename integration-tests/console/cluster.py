"""A dev cluster in a scratch folder, consoles in front of it, and calls of their API. It talks only to processes that it has started."""

import contextlib
import http.cookiejar
import json
import os
import re
import signal
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from testkit.checks import output
from testkit.report import scratch
from testkit.seawall import Dev

# Long enough for a slow, busy machine. Only a failing test waits that long.
PATIENCE_S = 90


def equal(found: object, expected: object) -> None:
    assert found == expected, f"found {found!r}, expected {expected!r}"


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


class Cluster(Dev):
    """Commands find it, with its certificates and its administrator's login, as they find any dev cluster."""

    command_seconds = 600

    def shell(self, script: str, stdin: str) -> None:
        """Runs a script in which `seawall` is the program under test."""
        command = ["bash", "-c", f'seawall() {{ "$0" "$@"; }}\n{script}', self.program]
        output(subprocess.run(command, input=stdin, text=True, capture_output=True, cwd=self.folder, env=self.environment, check=False))

    def fill(self, topic: str, values: list[str], partitions: int = 1) -> None:
        """Creates a topic, and writes the values to its first partition."""
        self.command("topic", "create", topic, "--partitions", str(partitions), "--wait", f"{PATIENCE_S}s")
        self.command("produce", topic, "--partition", "0", stdin="".join(f"{value}\n" for value in values).encode())

    def commit(self, group: str, topic: str, to: str) -> None:
        self.command("group", "reset-offsets", "--topic", topic, "--to", to, "--execute", "--timeout", f"{PATIENCE_S}s", "--", group)

    def committed(self, group: str) -> list[int]:
        return [row["current_offset"] for row in self.view("group", "describe", "--", group)["groups"][0]["partitions"]]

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
                yield Console(self.wait("the console's address", address)[1], process.pid)
                address()
            finally:
                process.kill()
                process.wait()


@contextlib.contextmanager
def dev_cluster(program: Path, *options: str) -> Iterator[Cluster]:
    """`{folder}` in an option stands for the scratch folder."""
    with scratch("console") as folder, Cluster(program, folder, *(option.format(folder=folder) for option in options)) as cluster:
        cluster.patience = PATIENCE_S
        yield cluster
