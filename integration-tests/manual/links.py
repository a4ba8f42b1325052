"""Checks that links between the repository's pages lead to a file, and to a heading in it."""

import re
from pathlib import Path


def prose(page: Path) -> list[tuple[int, str]]:
    lines, fenced = [], False
    for number, line in enumerate(page.read_text().splitlines(), 1):
        if line.lstrip().startswith("```"):
            fenced = not fenced
        elif not fenced:
            lines.append((number, line))
    return lines


def anchors(page: Path) -> set[str]:
    """The anchors that GitHub gives to the headings."""
    headings = (line.lstrip("#").strip() for _, line in prose(page) if re.match(r"#+ ", line))
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def broken(page: Path) -> list[tuple[int, str]]:
    found = []
    for number, line in prose(page):
        for link in re.findall(r"\]\(([^):\s]+)\)", re.sub(r"`[^`]*`", "", line)):
            path, _, anchor = link.partition("#")
            target = page.parent / path if path else page
            if not target.exists():
                found.append((number, f"the link {link} leads to no file"))
            elif anchor and target.suffix == ".md" and anchor not in anchors(target):
                found.append((number, f"the link {link} leads to no heading"))
    return found
