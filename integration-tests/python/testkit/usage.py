"""What processes use: processor time, memory and file descriptors."""

import ctypes
import os
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from .checks import Failure

LIBC = ctypes.CDLL(None)
TICKS = os.sysconf("SC_CLK_TCK")


def cpu_seconds(pids: Iterable[int]) -> float:
    """From the processes' own clocks, which count nanoseconds. The ticks of /proc are too coarse for a few seconds of light load."""
    total, clock = 0.0, ctypes.c_int()
    for pid in pids:
        if LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)):
            raise Failure(f"process {pid} has ended")
        total += time.clock_gettime(clock.value)
    return total


def machine_seconds() -> tuple[float, float]:
    """The time in which the processors worked, and that in which a virtual machine's host kept them from it."""
    with open("/proc/stat") as file:
        user, nice, system, _idle, _wait, hard, soft, stolen = (int(field) for field in file.readline().split()[1:9])
    return (user + nice + system + hard + soft) / TICKS, stolen / TICKS


def threads(processes: Iterable[int], name: str | None = None) -> list[Path]:
    """Their folders in /proc."""
    every = [thread for pid in processes for thread in Path(f"/proc/{pid}/task").iterdir()]
    return [thread for thread in every if name is None or (thread / "comm").read_text().strip() == name]


def cpu_meter(folders: Iterable[Path]) -> Callable[[], float]:
    """Tells the CPU time, in seconds, that these processes or threads in /proc have used since this call."""
    files = [folder / "stat" for folder in folders]

    def used() -> float:
        # The name before the fields may contain spaces.
        return sum(int(ticks) for file in files for ticks in file.read_text().rpartition(")")[2].split()[11:13]) / os.sysconf("SC_CLK_TCK")

    before = used()
    return lambda: used() - before


def process_meter(processes: Iterable[int]) -> Callable[[], float]:
    return cpu_meter(Path(f"/proc/{pid}") for pid in processes)


def memory_mib(pid: int, field: str = "VmRSS") -> float:
    return next(int(line.split()[1]) for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith(field)) / 1024


def peak_mib(pids: Iterable[int]) -> float:
    """The most memory that one of them has ever had."""
    return max(memory_mib(pid, "VmHWM") for pid in pids)


def descriptors(pid: int) -> int:
    """Without one for each partition's log. A broker opens those as records arrive, and closes the idle ones."""
    targets = []
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            targets.append(link.readlink())
    return len(targets) - len({file.parent for file in targets if file.match("partitions/*/*.log")})
