"""Reads a Markdown page into the steps that it asks for. Runs nothing."""

import re
from dataclasses import dataclass, field

PROMPT = re.compile(r"([bc][1-6])?\$ (.*)")
HERE_DOCUMENT = re.compile(r"<<-?\s*['\"]?([A-Z]+)\b")
FILE_MARK = re.compile(r"(file|append) (?:([bc][1-6](?:,[bc][1-6])*):)?(\S+)")
# Blocks in these languages hold no commands.
DATA_LANGUAGES = {"text", "toml", "json", "yaml", "properties", "ini", "java", "python", "rust"}


class PageError(Exception):
    """A mistake in a page, or a difference between the page and the program."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


@dataclass
class Marks:
    """What the comments in front of a block say about it."""

    exits: list[int] | None = None
    retry: bool = False
    keeps_running: bool = False
    any_order: bool = False
    varies: list[str] = field(default_factory=list)
    not_run: str | None = None
    file: re.Match[str] | None = None


@dataclass
class Command:
    """A command, and the output that the page shows for it. Lines count from 1, and an empty `machine` is the operator's own."""

    line: int
    machine: str
    text: str
    output_line: int
    indent: str
    marks: Marks
    hidden: bool
    exit: int = 0
    output: list[str] = field(default_factory=list)


@dataclass
class File:
    """A block that is written to a file."""

    line: int
    machine: str
    path: str
    text: str
    append: bool


@dataclass
class Page:
    """`steps` are run. `mentions` are commands that are only checked against the help."""

    steps: list[Command | File] = field(default_factory=list)
    mentions: list[tuple[int, str]] = field(default_factory=list)
    blocks_not_run: int = 0


def parse(text: str) -> Page:
    lines = text.splitlines()
    page, marks, at = Page(), Marks(), 0
    while at < len(lines):
        line = lines[at].strip()
        indent = lines[at].removesuffix(lines[at].lstrip())
        end = at
        if line.startswith("```"):
            end = next((n for n in range(at + 1, len(lines)) if lines[n].strip() == "```"), -1)
            if end < 0:
                raise PageError(at + 1, "this block is not closed")
            body = [row.removeprefix(indent) for row in lines[at + 1 : end]]
            add_block(page, line.removeprefix("```"), body, at + 2, indent, marks)
            marks = Marks()
        elif line.startswith("<!--"):
            end = next((n for n in range(at, len(lines)) if lines[n].rstrip().endswith("-->")), -1)
            if end < 0:
                raise PageError(at + 1, "this comment is not closed")
            comment = "\n".join(row.removeprefix(indent) for row in lines[at : end + 1])
            add_comment(page, marks, comment.removeprefix("<!--").rstrip().removesuffix("-->").strip(" "), at + 1)
        elif line:
            if marks != Marks():
                raise PageError(at + 1, "a mark must stand directly in front of its block")
            if PROMPT.match(line):
                raise PageError(at + 1, "this command is outside of a console block")
            page.mentions += [(at + 1, code) for code in line.split("`")[1::2] if "seawall " in code]
        at = end + 1
    if marks != Marks():
        raise PageError(len(lines), "no block follows this mark")
    return page


def add_comment(page: Page, marks: Marks, comment: str, line: int) -> None:
    """A comment holds hidden commands, a mark for the next block, or a note for writers."""
    text = comment.strip()
    if PROMPT.match(text):
        for command in commands(comment.splitlines(), line, "", Marks(), hidden=True):
            if any(command.output):
                raise PageError(command.output_line, "hidden commands show no output; is a prompt missing?")
            page.steps.append(command)
    elif re.fullmatch(r"exit( \d+)+", text):
        marks.exits = [int(code) for code in text.split()[1:]]
    elif text == "retry":
        marks.retry = True
    elif text == "keeps running":
        marks.keeps_running = True
    elif text == "any order":
        marks.any_order = True
    elif text.startswith("varies: "):
        marks.varies.append(text.removeprefix("varies: "))
    elif text.startswith("not run: "):
        marks.not_run = text.removeprefix("not run: ")
    elif file := FILE_MARK.fullmatch(text):
        marks.file = file
    elif not text.startswith("note: "):
        raise PageError(line, f"unknown mark {text!r}; integration-tests/manual/README.md lists the marks")


def add_block(page: Page, language: str, body: list[str], line: int, indent: str, marks: Marks) -> None:
    if marks.file:
        verb, machines, path = marks.file.groups("")
        text = "".join(f"{row}\n" for row in body)
        page.steps += [File(line, machine, path, text, verb == "append") for machine in machines.split(",")]
    elif marks.not_run:
        page.blocks_not_run += 1
        if language == "console":
            page.mentions += [(c.line, c.text) for c in commands(body, line, indent, marks, hidden=False)]
        else:
            page.mentions.append((line, "\n".join(body)))
    elif language == "console":
        found = commands(body, line, indent, marks, hidden=False)
        exits = marks.exits or [0] * len(found)
        if len(exits) != len(found):
            raise PageError(line, f"the mark has {len(exits)} exit codes, but the block has {len(found)} commands")
        for command, code in zip(found, exits, strict=True):
            command.exit = code
        page.steps += found
    elif language not in DATA_LANGUAGES or any(PROMPT.match(row) or re.match(r"seawall [a-z-]", row) for row in body):
        raise PageError(line - 1, "this block would not be run: make it a console block, or mark it with `not run: REASON`")
    elif marks != Marks():
        raise PageError(line - 1, "these marks apply only to console blocks")


def commands(body: list[str], first_line: int, indent: str, marks: Marks, *, hidden: bool) -> list[Command]:
    found: list[Command] = []
    at = 0
    while at < len(body):
        prompt = PROMPT.match(body[at])
        start, at = at, at + 1
        if prompt:
            text = prompt[2]
            while text.endswith("\\") and at < len(body):
                text, at = f"{text}\n{body[at]}", at + 1
            if here := HERE_DOCUMENT.search(text):
                if here[1] not in body[at:]:
                    raise PageError(first_line + start, f"no line {here[1]} ends this here-document")
                end = body.index(here[1], at) + 1
                text, at = "\n".join([text, *body[at:end]]), end
            found.append(Command(first_line + start, prompt[1] or "", text, first_line + at, indent, marks, hidden))
        elif found:
            found[-1].output.append(body[start])
        elif body[start].strip():
            raise PageError(first_line + start, "a console block begins with a prompt, such as `$ ` or `b1$ `")
    return found


def with_outputs(text: str, outputs: list[tuple[Command, list[str]]]) -> str:
    """The page with other output below some of its commands."""
    lines = text.splitlines()
    for command, output in sorted(outputs, key=lambda pair: -pair[0].line):
        start = command.output_line - 1
        lines[start : start + len(command.output)] = [(command.indent + row).rstrip() for row in output]
    return "".join(f"{line}\n" for line in lines)
