"""The machines that a page sees. Each is a loopback address and a pair of folders that appear as /etc/seawall and /var/lib/seawall.

A page has mount, network and process namespaces of its own. So it can use the real paths and ports, its network is only its own loopback
interface, and its processes end with it. All files outside its scratch folder are read-only. That guards against mistakes in a page. It is no
defence against a page that means harm, which could undo the mounts.
"""

import ctypes
import fcntl
import os
import shlex
import socket
import struct
import subprocess
import sys
from pathlib import Path

ADDRESSES = {f"{role}{n}": f"127.0.{net}.{n}" for role, net in [("c", 1), ("b", 2)] for n in range(1, 7)}
STORE_ADDRESS = "127.0.3.1"
OWN_FOLDERS = ["/etc/seawall", "/var/lib/seawall"]
TOOLS = [
    *["sudo", "systemctl", "journalctl"],
    *["start-two-sites", "start-store"],
    *["start-cluster", "secure-cluster", "add-node", "roll", "crash", "lose-disk", "small-disk", "open-transaction", "wait-for"],
]
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
CLONE_NEWNS, MS_PRIVATE = 0x20000, 0x40000
SYS_MOUNT_SETATTR, AT_FDCWD, AT_RECURSIVE, MOUNT_ATTR_RDONLY = 442, -100, 0x8000, 1


def unshare() -> list[str]:
    """The start of a command line that runs the rest in new namespaces."""
    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    return ["unshare", *user, "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]


def folder(scratch: Path, machine: str) -> Path:
    return scratch / "machines" / (machine or "operator")


def on_machine(scratch: Path, machine: str, script: str) -> list[str]:
    """A command line that runs a Bash script on a machine."""
    own = shlex.quote(str(folder(scratch, machine)))
    mounts = "".join(f"mount --rbind {own}{path} {path} || exit 125\n" for path in OWN_FOLDERS)
    return ["unshare", "--mount", "bash", "-c", f"{mounts}export MANUAL_MACHINE={machine}\n{script}"]


def set_mount_attributes(path: Path, *, flags: int = 0, add: int = 0, clear: int = 0, propagation: int = 0) -> None:
    """Calls mount_setattr(2). Unlike a remount, it can change a whole tree of mounts, and never changes the file systems behind them."""
    attributes = struct.pack("4Q", add, clear, propagation, 0)
    number, directory, how, size = (ctypes.c_long(n) for n in (SYS_MOUNT_SETATTR, AT_FDCWD, flags, len(attributes)))
    if ctypes.CDLL(None, use_errno=True).syscall(number, directory, bytes(path), how, attributes, size) != 0:
        raise OSError(ctypes.get_errno(), f"mount_setattr: {os.strerror(ctypes.get_errno())}", str(path))


def protect_all_but(scratch: Path) -> None:
    """Makes everything outside `scratch` read-only for this process and its children."""
    # A new namespace with private mounts comes first, so that nothing below can reach the machine, however this process was started.
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), f"unshare: {os.strerror(ctypes.get_errno())}")
    set_mount_attributes(Path("/"), flags=AT_RECURSIVE, propagation=MS_PRIVATE)
    subprocess.run(["mount", "--bind", scratch, scratch], check=True)
    set_mount_attributes(Path("/"), flags=AT_RECURSIVE, add=MOUNT_ATTR_RDONLY)
    set_mount_attributes(scratch, clear=MOUNT_ATTR_RDONLY)


def shadow(scratch: Path, path: str, files: dict[str, str]) -> None:
    """Covers a system folder with one that has `files`, an empty folder `seawall`, and read-only links to everything else."""
    original, cover = scratch / f"original{path}", scratch / f"cover{path}"
    original.mkdir(parents=True)
    (cover / "seawall").mkdir(parents=True)
    subprocess.run(["mount", "--rbind", "-o", "ro", path, original], check=True)
    for name, text in files.items():
        (cover / name).write_text(text)
    for entry in original.iterdir():
        if not (cover / entry.name).exists():
            (cover / entry.name).symlink_to(entry.readlink() if entry.is_symlink() else entry)
    subprocess.run(["mount", "--bind", cover, path], check=True)


def enter(scratch: Path, program: Path) -> dict[str, str]:
    """Sets up the namespaces that this process was started in, and returns the environment for commands."""
    if os.getpid() != 1:
        raise RuntimeError("a page runs only in namespaces of its own")
    protect_all_but(scratch)
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    hosts = "".join(f"{address} {machine}.example\n" for machine, address in ADDRESSES.items())
    etc = {
        "hosts": f"127.0.0.1 localhost {socket.gethostname()}\n{hosts}{STORE_ADDRESS} s3.example\n",
        "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
        # An unprivileged namespace has only one user id.
        "passwd": "root:x:0:0::/:/bin/sh\nseawall:x:0:0::/:/bin/sh\n",
        "group": "root:x:0:\nseawall:x:0:\n",
    }
    shadow(scratch, "/etc", etc)
    shadow(scratch, "/var/lib", {})
    for machine in ["", *ADDRESSES]:
        for path in OWN_FOLDERS:
            Path(f"{folder(scratch, machine)}{path}").mkdir(parents=True)
    for name in ["bin", "home", "run", "tmp"]:
        (scratch / name).mkdir(mode=0o700)
    (scratch / "bin/seawall").symlink_to(program)
    for tool in TOOLS:
        call = shlex.join([sys.executable, "-B", "-S", str(Path(__file__).with_name("tools.py")), tool])
        (scratch / "bin" / tool).write_text(f'#!/bin/sh\nexec {call} "$@"\n')
        (scratch / "bin" / tool).chmod(0o755)
    home = scratch / "home"
    return {
        "PATH": f"{scratch}/bin:{os.environ['PATH']}",
        "HOME": str(home),
        "XDG_DATA_HOME": f"{home}/.local/share",
        "XDG_CONFIG_HOME": f"{home}/.config",
        "XDG_STATE_HOME": f"{home}/.local/state",
        "XDG_CACHE_HOME": f"{home}/.cache",
        "XDG_RUNTIME_DIR": f"{scratch}/run",
        "TMPDIR": f"{scratch}/tmp",
        "LC_ALL": "C.UTF-8",
        "MANUAL_SCRATCH": str(scratch),
    }
