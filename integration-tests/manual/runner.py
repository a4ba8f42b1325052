"""The command line: checks each page without running it, then runs the pages side by side, and reports."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import links
import sandbox
import usage
from page import Command, Page, PageError, parse
from session import FILLED

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# The exit code with which the repository's scripts say that a machine cannot run them.
CANNOT_RUN_HERE = 4


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Runs the commands of the manual, and compares their output with the pages.")
    parser.add_argument("--program", type=Path, required=True, help="the program seawall")
    parser.add_argument("--fill", action="store_true", help="write the real output into the pages where it is missing or differs")
    parser.add_argument("--static", action="store_true", help="run nothing: only check marks, links, subcommands and options")
    parser.add_argument("--jobs", type=int, default=4, help="pages that run at the same time (default: 4)")
    parser.add_argument("--logs", type=Path, help="keep each page's transcript and its nodes' logs in this folder")
    parser.add_argument("pages", nargs="*", type=Path, metavar="PAGE", help="default: README.md and docs/operations/*.md")
    options = parser.parse_args()
    if not options.program.is_file() or not os.access(options.program, os.X_OK):
        parser.error(f"--program {options.program} is not an executable file")
    if options.jobs < 1:
        parser.error(f"--jobs is {options.jobs}, allowed: 1 or more")
    for path in options.pages:
        if not path.is_file():
            parser.error(f"there is no page {path}")
    options.program = options.program.resolve()
    return options


def check(path: Path, page: Page, options: argparse.Namespace) -> list[str]:
    """The mistakes that show without running the page."""
    scripts = list(page.mentions)
    if options.static:
        scripts += [(step.line, step.text) for step in page.steps if isinstance(step, Command)]
    return [f"{path}:{line}: {found}" for line, script in scripts for found in usage.mistakes(options.program, script)]


def run(path: Path, page: Page, options: argparse.Namespace) -> list[str]:
    began, text = time.monotonic(), path.read_text()
    with tempfile.TemporaryDirectory(prefix="seawall-manual-") as scratch:
        session = [sys.executable, "-B", str(HERE / "session.py"), str(options.program), scratch, str(path)]
        command = [*sandbox.unshare(), *session, *(["--fill"] if options.fill else [])]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        failures = [] if result.returncode == 0 else [result.stderr.rstrip() or f"{path}: the run ended with {result.returncode}"]
        filled = Path(scratch, FILLED)
        if filled.exists() and path.read_text() == text:
            path.write_text(filled.read_text())
        elif filled.exists():
            failures.append(f"{path} was edited while it ran, so nothing is filled in")
        if options.logs:
            options.logs.mkdir(parents=True, exist_ok=True)
            name = f"{path.resolve().parent.name}-{path.stem}"
            (options.logs / f"{name}.txt").write_text(result.stdout)
            for log in Path(scratch).glob("machines/*/unit.log"):
                shutil.copy(log, options.logs / f"{name}.{log.parent.name}.log")
    count = sum(isinstance(step, Command) and not step.hidden for step in page.steps)
    verdict = "FAILED" if failures else "ok    "
    print(f"{verdict} {path}: {count} commands, {page.blocks_not_run} blocks not run, {time.monotonic() - began:.1f} s", flush=True)
    return failures


def namespaces_refused() -> str | None:
    try:
        probe = subprocess.run([*sandbox.unshare(), "true"], capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        return str(error)
    return None if probe.returncode == 0 else probe.stderr.strip()


def main() -> int:
    options = arguments()
    root = Path(os.path.relpath(ROOT))
    paths: list[Path] = options.pages or [root / "README.md", *sorted(root.glob("docs/operations/*.md"))]
    linking: list[Path] = options.pages or sorted([*root.glob("*.md"), *root.glob("docs/**/*.md")])
    failures = [f"{path}:{line}: {found}" for path in linking for line, found in links.broken(path)]
    pages: dict[Path, Page] = {}
    for path in paths:
        try:
            pages[path] = parse(path.read_text())
            failures += check(path, pages[path], options)
        except PageError as error:
            failures.append(f"{path}:{error.line}: {error}")
    refused = None if options.static else namespaces_refused()
    if not options.static and refused is None:
        # Long pages start first, so that none of them runs alone at the end.
        runnable = sorted((path for path in pages if pages[path].steps), key=lambda path: -len(pages[path].steps))
        with ThreadPoolExecutor(options.jobs) as pool:
            for found in pool.map(lambda path: run(path, pages[path], options), runnable):
                failures += found
    for failure in failures:
        print(f"\n{failure}", file=sys.stderr)
    if refused is not None:
        print(f"no page was run, because this machine gives no namespaces: {refused}", file=sys.stderr)
    return 1 if failures else 0 if refused is None else CANNOT_RUN_HERE
