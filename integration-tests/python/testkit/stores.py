"""The stores that backups go to: a directory, MinIO on loopback, and a relay in front of it that can be slow or away."""

import json
import os
import socket
import subprocess
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from .checks import Failure, output, wait_for
from .cluster import free_ports

ROOT = "testadmin"
# With the characters that break when a secret is taken for part of a URL.
SECRET = "test+secret/with=signs"
START_SECONDS = 60
CHUNK_BYTES = 64 * 1024


@dataclass(frozen=True)
class Store:
    """The values of `store.NAME.*`."""

    keys: dict[str, str]

    def but(self, changes: dict[str, str]) -> Store:
        return replace(self, keys=self.keys | changes)

    @property
    def variables(self) -> dict[str, str]:
        """The store `far`, for a node without a file."""
        return {f"SEAWALL_STORE_FAR_{key.upper().replace('.', '_')}": value for key, value in self.keys.items()}

    @property
    def options(self) -> str:
        """For the commands that need no cluster."""
        return " ".join(f"--{'from' if key == 'url' else key.replace('.', '-')} {value}" for key, value in self.keys.items())

    @property
    def path(self) -> Path:
        return Path(self.keys["url"].removeprefix("file://"))


def directory(path: Path) -> Store:
    path.mkdir(exist_ok=True)
    return Store({"url": f"file://{path}"})


class Minio:
    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.port, self.endpoint = folder, port, f"http://127.0.0.1:{port}"
        (folder / "secret").write_text(f"{SECRET}\n")

    def mc(self, *words: str) -> str:
        command = ["mc", "--config-dir", str(self.folder / "mc"), "--quiet", *words]
        environment = {"PATH": os.environ["PATH"], "MC_HOST_s3": f"http://{ROOT}:{SECRET}@127.0.0.1:{self.port}"}
        return output(subprocess.run(command, env=environment, input="", text=True, capture_output=True, check=False))

    def bucket(self, name: str, *options: str) -> Store:
        self.mc("mb", "--ignore-existing", *options, f"s3/{name}")
        login = {"access.key.id": ROOT, "secret.key.file": str(self.folder / "secret")}
        return Store({"url": f"s3://{name}/shop", "endpoint": self.endpoint, **login})

    def user(self, name: str, bucket: str, actions: list[str]) -> dict[str, str]:
        """Creates one with the manual's policy and these rights for the backup's objects. Returns its key of a store."""
        listing = {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:ListBucketVersions"], "Resource": f"arn:aws:s3:::{bucket}"}
        objects = {"Effect": "Allow", "Action": [f"s3:{action}" for action in actions], "Resource": f"arn:aws:s3:::{bucket}/shop/*"}
        policy = self.folder / f"{name}.json"
        floors = {"Effect": "Deny", "Action": ["s3:PutObject"], "Resource": f"arn:aws:s3:::{bucket}/shop/*/floors/*"}
        statements = [listing, objects] if "DeleteObject" in actions else [listing, objects, floors]
        policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        self.mc("admin", "user", "add", "s3", name, SECRET)
        self.mc("admin", "policy", "create", "s3", name, str(policy))
        self.mc("admin", "policy", "attach", "s3", name, "--user", name)
        return {"access.key.id": name}


@contextmanager
def minio() -> Iterator[Minio]:
    port = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="seawall-minio-") as name, open(f"{name}/log", "w") as log:
        settings = {"ROOT_USER": ROOT, "ROOT_PASSWORD": SECRET, "BROWSER": "off", "CALLHOME_ENABLE": "off", "UPDATE": "off"}
        environment = {"PATH": os.environ["PATH"], "HOME": name} | {f"MINIO_{key}": value for key, value in settings.items()}
        command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", f"{name}/data"]
        server, store = (
            subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log),
            Minio(Path(name), port),
        )

        def is_ready() -> bool:
            if server.poll() is not None:
                raise Failure(f"MinIO has ended: {Path(log.name).read_text()}")
            with (
                suppress(OSError),
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{store.endpoint}/minio/health/cluster"),
            ):
                return True
            return False

        try:
            wait_for("MinIO is ready", START_SECONDS, is_ready)
            yield store
        finally:
            server.kill()
            server.wait()


class Relay:
    """Passes connections on to MinIO. While it is away, it ends each of them."""

    def __init__(self, target: Minio) -> None:
        self.target, self.listener = ("127.0.0.1", target.port), socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.is_away = False
        # Reads of packs are held up while this is clear. Others pass, so a restore can be planned but gets no records.
        self.passes_records = threading.Event()
        self.passes_records.set()
        # Set when an answer has had a megabyte, which only packs do.
        self.has_passed_records = threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            server = socket.create_connection(self.target)
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.copy, args=[client, server], daemon=True).start()
            threading.Thread(target=self.copy, args=[server, client], daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        answered = 0
        with suppress(OSError):
            is_from_store = source.getpeername() == self.target
            while (data := source.recv(CHUNK_BYTES)) and not self.is_away:
                if data.startswith(b"GET ") and b"/packs/" in data.partition(b"\r")[0]:
                    self.passes_records.wait()
                sink.sendall(data)
                answered = len(data) if data.startswith(b"HTTP/") else answered + len(data)
                if is_from_store and answered > 1_000_000:
                    self.has_passed_records.set()
        for end in (source, sink):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        source.close()
