"""Who used the processors during a measurement."""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from testkit.usage import cpu_seconds, machine_seconds


def compiler_seconds(pids: Iterable[int]) -> dict[Path, float]:
    """The processor time of each thread that compiles in a Java process."""
    found = {}
    for thread in (thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(FileNotFoundError, ProcessLookupError):  # Threads come and go.
            if (thread / "comm").read_text().startswith(("C1 Compiler", "C2 Compiler")):
                found[thread] = int((thread / "schedstat").read_text().split()[0]) / 1e9
    return found


def disk_bytes_read(pids: Iterable[int]) -> int:
    total = 0
    for pid in pids:
        with open(f"/proc/{pid}/io") as file:
            total += next(int(line.split()[1]) for line in file if line.startswith("read_bytes:"))
    return total


@dataclass(frozen=True)
class Usage:
    """Seconds: on the clock, and of processor time."""

    elapsed: float
    servers: float
    clients: float
    # Clusters that wait for their turn.
    waiting: float
    # All else, which includes the kernel's own threads.
    others: float
    stolen: float
    # Java's compiler. It does not count for `servers`, since a Kafka that has run for days would not need it.
    compiling: float

    def share_of_machine(self, seconds: float) -> float:
        return seconds / self.elapsed / (os.cpu_count() or 1)


def compiling_share(usages: list[Usage]) -> float:
    return sum(usage.compiling for usage in usages) / sum(usage.servers + usage.compiling for usage in usages)


class Meter:
    """Counts from its creation."""

    def __init__(self, servers: list[int], clients: list[int], waiting: list[int], is_java: bool) -> None:
        self.java = servers if is_java else []
        self.compilers = compiler_seconds(self.java)
        self.groups = servers, [os.getpid(), *clients], waiting
        self.begin = self.now()

    def now(self) -> list[float]:
        return [time.monotonic(), *map(cpu_seconds, self.groups), *machine_seconds()]

    def read(self) -> Usage:
        elapsed, servers, clients, waiting, machine, stolen = (end - begin for begin, end in zip(self.begin, self.now(), strict=True))
        compiling = sum(seconds - self.compilers.get(thread, 0) for thread, seconds in compiler_seconds(self.java).items())
        return Usage(elapsed, servers - compiling, clients, waiting, max(0, machine - servers - clients - waiting), stolen, compiling)
