"""What processes use, from /proc."""

import os
import resource
import time

TICKS = os.sysconf("SC_CLK_TCK")


def cpu_seconds(pids):
    total = 0
    for pid in pids:
        with open(f"/proc/{pid}/stat") as file:
            fields = file.read().rpartition(")")[2].split()  # The name before it may contain spaces.
        total += int(fields[11]) + int(fields[12])
    return total / TICKS


def memory_mb(pids):
    total = 0
    for pid in pids:
        with open(f"/proc/{pid}/status") as file:
            total += next(int(line.split()[1]) for line in file if line.startswith("VmRSS:"))
    return total * 1024 / 1e6


class Meter:
    """Processor time since it was created: that of the servers, and how much of the machine other programs took."""

    def __init__(self, pids):
        self.pids = pids
        self.begin = self.now()

    def now(self):
        with open("/proc/stat") as file:
            user, nice, system, _idle, _wait, *interrupts = (int(field) for field in file.readline().split()[1:9])
        clients = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
        client = sum(usage.ru_utime + usage.ru_stime for usage in clients)
        return time.monotonic(), cpu_seconds(self.pids), client, (user + nice + system + sum(interrupts)) / TICKS

    def read(self):
        """CPU-seconds of the servers, and the share of all processors that other programs used."""
        elapsed, servers, client, busy = (end - begin for begin, end in zip(self.begin, self.now()))
        return servers, max(0, busy - servers - client) / elapsed / os.cpu_count()
