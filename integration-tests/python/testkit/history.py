"""Writes histories as lines of JSON, and has `seawall-check` judge them. integration-tests/src/checker/event.rs defines the events."""

import json
import threading
import time
from pathlib import Path
from typing import Any

from .checks import run

Event = dict[str, Any]
# The only error code here that means that a request has had no effect.
NO_EFFECT = 1
RULES = {"definite": [NO_EFFECT], "exists": 0, "absent": 0, "forbid_duplicates": True, "search_max": 1}


class History:
    """Appends to a file, so the events outlive a client that is killed. One process at a time may do that. Client 0 is the test."""

    def __init__(self, path: Path, incarnation: int = 0) -> None:
        self.path, self.incarnation, self.lock, self.seq = path, incarnation, threading.Lock(), 0
        self.file = path.open("a", buffering=1)

    def add(self, client: int, **body: Any) -> int:
        with self.lock:
            self.seq = max(self.seq + 1, time.monotonic_ns())
            times = {"seq": self.seq, "mono_ns": self.seq, "wall_ns": time.time_ns()}
            self.file.write(json.dumps(times | {"process": client, "incarnation": self.incarnation, "body": body}) + "\n")
            return self.seq

    def invoke(self, client: int, **request: Any) -> int:
        return self.add(client, Invoke=request)

    def ok(self, client: int, request: int, **answer: Any) -> None:
        self.add(client, Ok={"of": request, "answer": answer or "Done"})

    def send(self, client: int, key: int, value: int) -> int:
        return self.invoke(client, Send={"key": key, "values": [value], "acks": -1})

    def sent(self, client: int, request: int, offset: int | None) -> None:
        self.ok(client, request, Sent={"base": offset, "source": {}})

    def polled(self, key: int, records: list[tuple[int, int]]) -> None:
        """The offsets and values of a whole partition."""
        answer = {"records": records, "log_start": 0, "high_watermark": records[-1][0] + 1 if records else 0, "source": {}}
        self.ok(0, self.invoke(0, Poll={"key": key, "from": 0}), Polled=answer)

    def events(self) -> list[Event]:
        """Without a last line that another process has only begun to write."""
        return [json.loads(line) for line in self.path.read_text().split("\n")[:-1]]

    def replace(self, events: list[Event]) -> None:
        self.path.write_text("".join(json.dumps(event) + "\n" for event in events))


class Audit(History):
    """A file for the checker: earlier events, to which the test adds its final reads."""

    def __init__(self, path: Path, events: list[Event]) -> None:
        super().__init__(path)
        self.replace([{"run": path.stem, "seed": 0, "rules": RULES}, *events])
        self.add(0, Phase="FinalReads")

    def judge(self, checker: str) -> str:
        """Fails unless all of it could be checked, and is valid. Returns the checker's summary."""
        self.file.close()
        return run(checker, str(self.path))
