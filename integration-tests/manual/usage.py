"""Checks commands that are not run against the help of the program."""

import functools
import re
import shlex
import subprocess
from pathlib import Path

# Words after which `seawall` is the program, and not a user, a folder or a namespace.
BEFORE_PROGRAM = {"|", "||", "&&", ";", "(", "--", "sudo", "do", "until", "watch"}


@functools.cache
def help_text(program: Path, subcommands: tuple[str, ...]) -> str:
    return subprocess.run([program, *subcommands, "--help"], capture_output=True, text=True, check=False).stdout


def calls(script: str) -> list[list[str]]:
    """The arguments of each call of `seawall` in a shell script."""
    found = []
    for line in script.replace("\\\n", " ").splitlines():
        if "seawall " not in line:
            continue
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split, lexer.commenters = True, ""
        words = list(lexer)
        for at, word in enumerate(words):
            is_program = at == 0 or words[at - 1] in BEFORE_PROGRAM or words[max(at - 3, 0) : at - 1] == ["sudo", "-u"]
            if word == "seawall" and is_program:
                rest = words[at + 1 :]
                end = next((n for n, argument in enumerate(rest) if argument[:1] in set("|&;<>)#")), len(rest))
                found.append(rest[:end])
    return found


def mistake(program: Path, arguments: list[str]) -> str | None:
    """Names the first subcommand or option that the help does not have."""
    path: tuple[str, ...] = ()
    words = iter(arguments)
    for word in words:
        text, command = help_text(program, path), " ".join(["seawall", *path])
        if re.match(r"--?[A-Za-z]", word):
            flag, has_value, _ = word.partition("=")
            option = re.search(rf"^ +(?:-\w, )?{re.escape(flag)}(?![\w-])(?:, --[\w-]+)?( <)?", text, re.MULTILINE)
            if not option:
                return f"`{command}` has no option {flag}"
            if option[1] and not has_value:
                next(words, None)
        elif re.search(r"^(Usage:)? +seawall.*[<\[]COMMAND[>\]]", text, re.MULTILINE) and re.fullmatch(r"[a-z-]+", word):
            if not help_text(program, (*path, word)):
                return f"`{command}` has no subcommand {word}"
            path = (*path, word)
    return None


def mistakes(program: Path, script: str) -> list[str]:
    try:
        return [found for arguments in calls(script) if (found := mistake(program, arguments))]
    except ValueError as error:
        return [f"cannot split {script!r} into words: {error}"]
