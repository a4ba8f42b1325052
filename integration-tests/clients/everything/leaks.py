"""Watches the memory and the file descriptors of each node. The load is steady and small, so neither has a reason to grow for long."""

from collections import defaultdict
from statistics import median

from testkit.checks import expect
from testkit.seawall import Dev
from testkit.usage import descriptors, memory_mib

# How much each may grow from the first third of a process's life to the last. A node that takes over all leaders and jobs needs some.
GROWTH_MAX = {"MiB": 48, "descriptors": 64}
SAMPLES_MIN = 6
MEASURED_FROM_MINUTES = 10


class Leaks:
    def __init__(self) -> None:
        self.samples: dict[str, dict[str, list[float]]] = {unit: defaultdict(list) for unit in GROWTH_MAX}

    def sample(self, cluster: Dev) -> None:
        for node in cluster.nodes():
            process = f"{node['role']} {node['id']} of {cluster.folder.name} (process {node['pid']})"
            self.samples["MiB"][process].append(memory_mib(node["pid"], "RssAnon"))
            self.samples["descriptors"][process].append(descriptors(node["pid"]))

    def check(self, minutes: float) -> None:
        for unit, processes in self.samples.items():
            thirds = {name: (it[: len(it) // 3], it[-(len(it) // 3) :]) for name, it in processes.items() if len(it) >= SAMPLES_MIN}
            if not thirds:
                expect(f"whether the run was too short to measure growth in {unit}", minutes < MEASURED_FROM_MINUTES, True)
                print(f"NOT TESTED: growth in {unit}: that takes {SAMPLES_MIN} faults")
                continue
            growth, name = max((median(last) - median(first), name) for name, (first, last) in thirds.items())
            print(f"{name} has grown most, by {growth:.0f} {unit}: {' '.join(f'{it:.0f}' for it in processes[name])}")
            expect(f"whether {name} has grown by more than {GROWTH_MAX[unit]} {unit}", growth > GROWTH_MAX[unit], False)
