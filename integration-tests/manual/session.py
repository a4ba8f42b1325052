"""Runs the steps of one page. This is the first process in the page's namespaces, so all others end when it does."""

import argparse
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import compare
import sandbox
from page import Command, File, PageError, parse, with_outputs

# The balancer alone may wait for more than a minute before its first move.
COMMAND_SECONDS = 150
RETRY_SECONDS = 45
# While filling in, output that does not match is expected, so it is not waited for as long.
FILL_RETRY_SECONDS = 8
POLL_SECONDS = 0.2
# The page itself is read-only here, so its filled-in text goes to this file in the scratch folder.
FILLED = "filled.md"


class Session:
    def __init__(self, scratch: Path, program: Path, *, fill: bool) -> None:
        self.scratch, self.fill = scratch, fill
        self.environment = sandbox.enter(scratch, program)
        self.ids: dict[str, str] = {}
        self.filled: list[tuple[Command, list[str]]] = []
        (scratch / "profile").touch()

    def start(self, machine: str, text: str) -> tuple[subprocess.Popen[bytes], Path]:
        """Starts a command with the variables and the directory that the machine's previous one left, and returns where its output goes."""
        profile, state = (shlex.quote(str(p)) for p in [self.scratch / "profile", sandbox.folder(self.scratch, machine) / "shell"])
        script = f"""set -a; . {profile}; [ ! -e {state} ] || . {state}; cd "$PWD"; set +a
{compare.replace_ids(text, self.ids)}
manual_status=$?; export -p > {state}; exit $manual_status"""
        descriptor, name = tempfile.mkstemp(dir=self.scratch, prefix="output-")
        process = subprocess.Popen(
            sandbox.on_machine(self.scratch, machine, script),
            cwd=self.environment["HOME"],
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=descriptor,
            stderr=descriptor,
        )
        os.close(descriptor)
        return process, Path(name)

    def read(self, output: Path) -> list[str]:
        return output.read_text(errors="replace").replace(self.environment["HOME"], "~").rstrip().splitlines()

    def run_once(self, line: int, machine: str, text: str) -> tuple[int, list[str]]:
        process, output = self.start(machine, text)
        try:
            return process.wait(COMMAND_SECONDS), self.read(output)
        except subprocess.TimeoutExpired:
            raise PageError(line, "\n".join([f"`{text}` did not end within {COMMAND_SECONDS} s", *self.read(output)])) from None

    def write(self, file: File) -> None:
        script = f"printf %s {shlex.quote(file.text)} {'>>' if file.append else '>'} {shlex.quote(file.path)}"
        code, output = self.run_once(file.line, file.machine, script)
        if code != 0:
            raise PageError(file.line, "\n".join([f"cannot write {file.path}", *output]))

    def run(self, command: Command) -> None:
        marks, began = command.marks, time.monotonic()
        deadline = began + (FILL_RETRY_SECONDS if self.fill else RETRY_SECONDS)
        background = self.start(command.machine, command.text) if marks.keeps_running else None
        while True:
            if background:
                ended = background[0].poll()
                code, real = ended or 0, self.read(background[1])
                as_expected, may_wait = ended is None, ended is None
            else:
                code, real = self.run_once(command.line, command.machine, command.text)
                as_expected, may_wait = code == command.exit, marks.retry
            ids = {} if command.hidden else compare.match(command.output, real, marks)
            wants_output = self.fill and not command.output
            done = bool(real) if background and wants_output else ids is not None or wants_output
            if (as_expected and done) or not may_wait or time.monotonic() > deadline:
                break
            time.sleep(POLL_SECONDS)
        print(f"{command.machine}$ {command.text}", *real, f"[exit {code}, {time.monotonic() - began:.1f} s]", sep="\n", flush=True)
        if not as_expected:
            expected = "keep running" if background else f"exit with {command.exit}"
            message = f"`{command.text}` should {expected}, but exits with {code}:"
            raise PageError(command.line, "\n".join([message, *real]))
        if ids is None and not self.fill:
            message = f"the page shows this output of `{command.text}`:"
            raise PageError(command.line, "\n".join([message, *command.output, "--- but it is:", *real]))
        self.ids |= self.fill_in(command, real) if ids is None else ids

    def fill_in(self, command: Command, real: list[str]) -> dict[str, str]:
        """Takes the real output, but keeps the ids that the page shows, because its later commands may have them."""
        text = "\n".join(real)
        new_shown = [i for i in dict.fromkeys(re.findall(compare.ID, "\n".join(command.output))) if i not in text and i not in self.ids]
        new_real = [i for i in dict.fromkeys(re.findall(compare.ID, text)) if i not in self.ids.values() and i not in command.text]
        ids = dict(zip(new_shown, new_real, strict=False))
        shown_ids = {real_id: shown for shown, real_id in (self.ids | ids).items()}
        self.filled.append((command, compare.replace_ids(text, shown_ids).splitlines()))
        return ids


def main() -> int:
    """Prints a transcript on stdout, and a failure on stderr."""
    parser = argparse.ArgumentParser()
    for name in ["program", "scratch", "page"]:
        parser.add_argument(name, type=Path)
    parser.add_argument("--fill", action="store_true")
    options = parser.parse_args()
    text = options.page.read_text()
    session = Session(options.scratch, options.program, fill=options.fill)
    try:
        for step in parse(text).steps:
            if isinstance(step, File):
                session.write(step)
            else:
                session.run(step)
    except PageError as error:
        print(f"{options.page}:{error.line}: {error}", file=sys.stderr)
        return 1
    finally:
        if session.filled:
            (options.scratch / FILLED).write_text(with_outputs(text, session.filled))
    return 0


if __name__ == "__main__":
    sys.exit(main())
