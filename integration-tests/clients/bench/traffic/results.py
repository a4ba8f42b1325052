"""Collects figures, keeps them in a file of JSON, and prints their medians beside the goals."""

import json
import os
import platform
import statistics
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from clusters import BASELINE, CURRENT, KAFKA
from generators import Figures
from meter import Usage, compiling_share
from workloads import LOADS, Goal

# More than this share of the machine for other programs makes figures doubtful.
OTHERS_MAX = 0.1


@dataclass(frozen=True)
class Turn:
    load: str
    system: str
    figures: Figures
    # Shares of the machine, in the turn's most disturbed measurement.
    others: float
    waiting: float
    stolen: float

    @property
    def disturbance(self) -> float:
        return self.others + self.waiting + self.stolen


def number(value: float | None) -> str:
    return "" if value is None else f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def ratio(values: dict[str, float], against: str) -> float | None:
    return values[CURRENT] / values[against] if CURRENT in values and values.get(against) else None


def verdict(goal: Goal, values: dict[str, float]) -> str:
    wanted = f"at {'least' if goal.at_least else 'most'} {goal.bound:g}" + (f" × {goal.against}" if goal.against else "")
    value = ratio(values, goal.against) if goal.against else values.get(CURRENT)
    if value is None:
        return f"{wanted}: not judged"
    return f"{wanted}: {'met' if (value >= goal.bound if goal.at_least else value <= goal.bound) else 'MISSED'}"


class Results:
    def __init__(self, file: Path, method: dict[str, object]) -> None:
        self.file, self.began = file, time.monotonic()
        machine = {"system": platform.platform(), "processors": os.cpu_count(), "time": time.strftime("%Y-%m-%d %H:%M")}
        self.heading = {"machine": machine, **method}
        self.turns: list[Turn] = []
        self.failures: list[str] = []

    def add(self, load: str, system: str, figures: Figures, usages: list[Usage]) -> Turn:
        others = max(usage.share_of_machine(usage.others) for usage in usages)
        waiting = max(usage.share_of_machine(usage.waiting) for usage in usages)
        stolen = max(usage.share_of_machine(usage.stolen) for usage in usages)
        if system == KAFKA:
            figures = figures | {"Java's compiler (not counted), % of Kafka's CPU": 100 * compiling_share(usages)}
        self.turns.append(Turn(load, system, figures, others, waiting, stolen))
        self.save()
        return self.turns[-1]

    def add_failure(self, text: str) -> None:
        self.failures.append(text)
        self.save()

    def medians(self) -> dict[str, dict[str, dict[str, float]]]:
        """By load, figure and system."""
        found: dict[str, dict[str, dict[str, list[float]]]] = {}
        for turn in self.turns:
            users = {"other programs": turn.others, "waiting clusters": turn.waiting, "the host": turn.stolen}
            shares = {f"{user}, % of the machine": 100 * share for user, share in users.items()}
            for name, value in (turn.figures | shares).items():
                found.setdefault(turn.load, {}).setdefault(name, {}).setdefault(turn.system, []).append(value)
        return {
            load: {name: {system: statistics.median(values) for system, values in systems.items()} for name, systems in figures.items()}
            for load, figures in found.items()
        }

    def save(self) -> None:
        report = {**self.heading, "medians": self.medians(), "failures": self.failures, "runs": list(map(asdict, self.turns))}
        self.file.parent.mkdir(parents=True, exist_ok=True)
        draft = self.file.with_name(f"{self.file.name}.new")
        draft.write_text(json.dumps(report, indent=2, ensure_ascii=False) + "\n")
        draft.replace(self.file)

    def table(self) -> str:
        systems = [system for system in (CURRENT, BASELINE, KAFKA) if any(turn.system == system for turn in self.turns)]
        rivals = systems[1:] if CURRENT in systems else []
        rows = [["", *systems, *(f"to {rival}" for rival in rivals), "goal"]]
        for load, figures in self.medians().items():
            rows.append([f"\n{load}: {LOADS[load].title}"])
            for name, values in figures.items():
                ratios = (None if name.endswith(("of the machine", "cores")) else ratio(values, rival) for rival in rivals)
                goal = verdict(LOADS[load].goals[name], values) if name in LOADS[load].goals else ""
                rows.append([f"  {name}", *(number(values.get(system)) for system in systems), *map(number, ratios), goal])
        widths = [max(len(row[column]) for row in rows if len(row) > 1) for column in range(len(rows[0]))]

        def line(row: list[str]) -> str:
            middle = (cell.rjust(width) for cell, width in zip(row[1:-1], widths[1:], strict=False))
            return row[0] if len(row) == 1 else "  ".join([row[0].ljust(widths[0]), *middle, row[-1]]).rstrip()

        return "\n".join(map(line, rows))

    def summary(self) -> str:
        disturbed = [turn for turn in self.turns if turn.disturbance > OTHERS_MAX]
        lines = [self.table(), "", f"This took {(time.monotonic() - self.began) / 60:.1f} minutes. All figures are in {self.file}."]
        if disturbed:
            lines.append(
                f"Other programs, waiting clusters and the host used over {OTHERS_MAX:.0%} of the machine in {len(disturbed)} of "
                f"{len(self.turns)} turns, and up to {max(turn.disturbance for turn in disturbed):.0%}: "
                f"{', '.join(dict.fromkeys(turn.load for turn in disturbed))}."
            )
        return "\n".join(lines + [f"FAILED: {failure}" for failure in self.failures])
