"""Limits the memory of processes as a container does, without swap. It needs the right to create a cgroup."""

import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
MACHINE_LACKS_SOMETHING = 4


def place_for_group(size: int) -> tuple[Path, dict[str, int]]:
    """The cgroup below which to create one, and what to write to the new one's files."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    groups = {controllers: Path(group.lstrip("/")) for _, controllers, group in lines}
    if "memory" in groups:
        return ROOT / "memory" / groups["memory"], {"memory.limit_in_bytes": size, "memory.swappiness": 0}
    # In version 2, a group that has processes cannot limit its children.
    return ROOT / groups[""].parent, {"memory.max": size, "memory.swap.max": 0}


@contextmanager
def memory_limit(size: int) -> Iterator[list[str]]:
    """Yields the words to put before a command to run it under the limit. Its processes must have ended when the block ends."""
    parent, settings = place_for_group(size)
    group = None
    try:
        try:
            group = Path(tempfile.mkdtemp(prefix="seawall-", dir=parent))
            for file, value in settings.items():
                (group / file).write_text(str(value))
        except OSError as error:
            print(f"NOT TESTED: cannot limit memory below {parent}: {error}")
            sys.exit(MACHINE_LACKS_SOMETHING)
        yield ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
    finally:
        if group:
            group.rmdir()
