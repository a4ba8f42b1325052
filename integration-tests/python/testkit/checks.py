"""How a test fails, waits, and checks the outcome of a command."""

import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterable

Done = subprocess.CompletedProcess[str]
# In seconds, and long enough for a slow, busy machine. Only a failing test waits that long.
PATIENCE = 120


class Failure(Exception):
    """Something that had to happen did not."""


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"{what}: found {str(found)[:600]}, expected {str(expected)[:600]}")


def difference(what: str, found: Iterable[int], expected: Iterable[int]) -> str | None:
    """What is wrong, unless each expected number is found once, and no other."""
    counts, wanted = Counter(found), Counter(set(expected))
    surplus, missing = sorted(counts - wanted), sorted(wanted - counts)
    if surplus or missing:
        return f"{what} lacks {len(missing)} numbers {missing[:5]}, and has {len(surplus)} too often {surplus[:5]}"
    return None


def expect_once(what: str, found: Iterable[int], expected: Iterable[int]) -> None:
    if wrong := difference(what, found, expected):
        raise Failure(wrong)


def wait_for[T](what: str | Callable[[], str], seconds: float, probe: Callable[[], T | None], pause: float = 0.1) -> T:
    """Repeats `probe` until it returns something true."""
    deadline = time.monotonic() + seconds
    while not (found := probe()):
        if time.monotonic() > deadline:
            raise Failure(f"not within {seconds} s: {what if isinstance(what, str) else what()}")
        time.sleep(pause)
    return found


def output(done: Done, code: int = 0) -> str:
    """The stdout of a command that has to end with this code."""
    if done.returncode != code:
        raise Failure(f"{' '.join(done.args)} has ended with {done.returncode}, not {code}: {done.stdout}{done.stderr}")
    return done.stdout


def refusal(done: Done, code: int, *words: str) -> str:
    """Checks that a command has ended with this code, and has said these words."""
    said = output(done, code) + done.stderr
    if not all(word in said for word in words):
        raise Failure(f"{' '.join(done.args)} had to say {words}: {said}")
    return said


def run(*words: str, stdin: str = "") -> str:
    return output(subprocess.run(words, input=stdin, text=True, capture_output=True, check=False))
