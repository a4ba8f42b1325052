"""Tests that the runner notices a page that is wrong. A shell script stands in for the program."""

import os
import select
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from runner import CANNOT_RUN_HERE, HERE

PROGRAM = r"""#!/bin/sh
case "$*" in
  --help) printf 'Usage: seawall [OPTIONS] <COMMAND>\n  -b, --bootstrap <HOST>\n' ;;
  'topic --help') printf 'Usage: seawall topic [OPTIONS]\n      --deleted\n' ;;
  id) cat /proc/sys/kernel/random/uuid | tee id ;;
  *) exit 2 ;;
esac
"""
ID = "00000000-0000-0000-0000-000000000001"


def block(*lines: str) -> str:
    return "\n".join(["```console", *lines, "```", ""])


class RunnerTest(unittest.TestCase):
    def run_page(self, text: str, *options: str) -> tuple[int, str, str]:
        """The exit code, the errors, and the page afterwards."""
        with tempfile.TemporaryDirectory() as folder:
            program, page = Path(folder, "seawall"), Path(folder, "page.md")
            program.write_text(PROGRAM)
            program.chmod(0o755)
            page.write_text(text)
            command = [str(HERE / "run"), "--program", str(program), *options, str(page)]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            if result.returncode == CANNOT_RUN_HERE:
                self.skipTest(result.stderr)
            return result.returncode, result.stderr, page.read_text()

    def passes(self, text: str) -> None:
        self.assertEqual(self.run_page(text)[:2], (0, ""))

    def fails(self, text: str, message: str) -> None:
        code, errors, _ = self.run_page(text)
        self.assertEqual(code, 1)
        self.assertIn(message, errors)

    def test_omissions_times_and_widths_may_differ(self) -> None:
        self.passes(block("$ seq 5; echo 'a   b c in 12 ms'", "1", "...", "5", "a b ... in 1.5 s"))

    def test_other_differences_fail(self) -> None:
        self.fails(block("$ seq 3", "1", "2"), "page.md:2: the page shows this output")
        self.fails(block("$ seq 3", "...", "3", "2"), "but it is")
        self.fails("<!-- any order -->\n" + block("$ seq 3", "3", "1"), "but it is")

    def test_exit_codes_are_compared(self) -> None:
        self.fails(block("$ seawall nothing"), "should exit with 0, but exits with 2")
        self.fails("<!-- $ false -->\n", "should exit with 0")
        self.passes("<!-- exit 2 -->\n" + block("$ seawall nothing"))

    def test_later_commands_get_the_real_id(self) -> None:
        self.passes(block("$ seawall id", ID, f"$ grep -c {ID} id", "1"))

    def test_machines_have_their_own_files_and_variables(self) -> None:
        self.passes(block("b1$ export A=1; touch /etc/seawall/a", "b2$ echo $A; ls /etc/seawall", "b1$ echo $A; ls /etc/seawall", "1", "a"))

    def test_files_outside_the_scratch_folder_are_read_only(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "outside")
            file.write_text("as it was")
            for command in [f"$ echo changed > {file}", f"b1$ sudo rm {file}", f"$ touch {folder}/new"]:
                self.fails(block(command), "Read-only file system")
            self.passes(block(f"$ cat {file}", "as it was"))
            self.assertEqual(list(Path(folder).iterdir()), [file])

    def test_the_machine_stays_writable_while_a_page_runs(self) -> None:
        with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(1) as pool:
            # The page says through a pipe that it runs, and ends once it sees the file that the test then writes.
            pipe, file = Path(folder, "pipe"), Path(folder, "outside")
            os.mkfifo(pipe)
            page = pool.submit(self.passes, block(f"$ echo > {pipe}", f"$ wait-for test -e {file}"))
            with pipe.open("r+b", buffering=0) as reader:
                while not page.done() and not select.select([reader], [], [], 0.1)[0]:
                    pass
                file.touch()
                page.result()

    def test_a_block_is_retried_until_it_matches(self) -> None:
        self.passes("<!-- retry -->\n" + block("$ echo >> tries; wc -l < tries", "3"))

    def test_unmarked_commands_fail(self) -> None:
        self.fails("```\nls\n```\n", "would not be run")
        self.fails("```text\nseawall topic\n```\n", "would not be run")
        self.fails("<!-- rerty -->\n" + block("$ true"), "unknown mark")

    def test_commands_that_are_not_run_are_checked_against_the_help(self) -> None:
        self.passes("<!-- not run: a reason -->\n" + block("$ sudo -u seawall seawall -b host topic --deleted | wc --lines"))
        self.fails("<!-- not run: a reason -->\n" + block("$ seawall topic --delete"), "has no option --delete")
        self.fails("Run `seawall topics`.\n", "has no subcommand topics")

    def test_links_are_checked(self) -> None:
        self.passes("# A `b.c`\n[here](#a-bc)\n")
        self.fails("[there](#nowhere)\n", "leads to no heading")

    def test_output_is_filled_in_only_where_it_differs(self) -> None:
        code, _, page = self.run_page(block("$ seq 2", "$ seq 9", "1", "...", "$ echo a", "b"), "--fill")
        self.assertEqual((code, page), (0, block("$ seq 2", "1", "2", "$ seq 9", "1", "...", "$ echo a", "a")))


if __name__ == "__main__":
    unittest.main()
