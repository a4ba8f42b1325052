"""Compares the output that a page shows with the real output. Runs nothing."""

import re

from page import Marks

ID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
OMITTED = "..."
# What differs from run to run in any output.
ALWAYS_VARIES = [
    r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z| UTC)?)?",
    r"\b\d+(?:\.\d+)? ?(?:[nuµm]?s|min|m|h)\b(?: \d+(?:\.\d+)? ?(?:[nuµm]?s|min|m)\b)*",
    r"\b\d+(?:\.\d+)? ?\w+/s\b",
    r"retried batches \d+",
]


def normalised(lines: list[str], marks: Marks) -> list[str]:
    """The lines without blank ones, with single spaces, and with a placeholder for what varies."""
    result = []
    for line in lines:
        line = " ".join(line.split())
        for pattern in ALWAYS_VARIES + marks.varies:
            # Ids are matched first and kept, so that a pattern for numbers does not break them.
            line = re.sub(f"(?P<id>{ID})|{pattern}", lambda found: found["id"] or "\0", line)
        if line:
            result.append(line)
    return result


def match_line(shown: str, real: str) -> dict[str, str] | None:
    """The real id for each shown one, or None if the lines differ."""
    parts = re.split(f"({ID}| ?{re.escape(OMITTED)} ?)", shown)
    pattern = "".join(
        re.escape(part) if at % 2 == 0 else ".*" if OMITTED in part else f"({ID})" for at, part in enumerate(parts)
    )
    found = re.fullmatch(pattern, real)
    return dict(zip(re.findall(ID, shown), found.groups(), strict=True)) if found else None


def match_in_order(shown: list[str], real: list[str]) -> dict[str, str] | None:
    # After each shown line: how many real lines may have been used up, and with which ids.
    reached: dict[int, dict[str, str]] = {0: {}}
    for line in shown:
        if line == OMITTED and reached:
            first = min(reached)
            reached = dict.fromkeys(range(first, len(real) + 1), reached[first])
        else:
            attempts = ((at, match_line(line, real[at])) for at in reached if at < len(real))
            reached = {at + 1: reached[at] | ids for at, ids in attempts if ids is not None}
    return reached.get(len(real))


def match_in_any_order(shown: list[str], real: list[str]) -> dict[str, str] | None:
    left, all_ids = list(real), {}
    for line in shown:
        if line == OMITTED:
            continue
        for candidate in left:
            if (ids := match_line(line, candidate)) is not None:
                left.remove(candidate)
                all_ids.update(ids)
                break
        else:
            return None
    return all_ids if not left or OMITTED in shown else None


def match(shown: list[str], real: list[str], marks: Marks) -> dict[str, str] | None:
    """The real id for each shown one, or None if the outputs differ."""
    compare = match_in_any_order if marks.any_order else match_in_order
    return compare(normalised(shown, marks), normalised(real, marks))


def replace_ids(text: str, ids: dict[str, str]) -> str:
    return re.sub(ID, lambda found: ids.get(found[0], found[0]), text)
