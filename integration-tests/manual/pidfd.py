"""Descriptors of processes. Python has these calls only if it was built with the headers of Linux 5.3 or later, and many builds were not."""

import ctypes
import os
import signal

# The numbers are the same on x86-64 and ARM.
SYS_PIDFD_SEND_SIGNAL, SYS_PIDFD_OPEN = 424, 434


def syscall(*arguments: int) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def of_process(pid: int) -> int:
    """A descriptor that becomes readable when the process ends. Raises ProcessLookupError if it is gone."""
    return syscall(SYS_PIDFD_OPEN, pid, 0)


def send_signal(descriptor: int, how: signal.Signals) -> None:
    syscall(SYS_PIDFD_SEND_SIGNAL, descriptor, how, 0, 0)
