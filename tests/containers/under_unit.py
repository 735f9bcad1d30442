"""Runs a program as an unprivileged user, under the system call filters that systemd derives from a unit.

When stdin is closed, the program is stopped with SIGTERM. The names of the calls that were denied are then printed, and
the program's exit status is passed on. systemd only has to be installed. Its mounts are not reproduced."""

from __future__ import annotations

import argparse
import ctypes
import errno
import os
import pwd
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

STOP_SECONDS = 45
# From seccomp.h.
ALLOW = 0x7FFF0000
NOTIFY = 0x7FC00000
ERRNO = 0x00050000
EQUALS = 4
NATIVE_ARCHITECTURE = 0
# The directives that add filters of their own. systemd denies most of these calls only for certain arguments.
RESTRICTED_CALLS = {
    "LockPersonality": ["personality"],
    "RestrictNamespaces": ["setns", "unshare"],
    "RestrictRealtime": ["sched_setattr", "sched_setscheduler"],
}
# A filter cannot inspect the arguments of these calls, so they appear not to exist.
HIDDEN_CALLS = {"RestrictNamespaces": "clone3", "RestrictSUIDSGID": "openat2"}

seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p
seccomp.seccomp_syscall_resolve_num_arch.restype = ctypes.c_char_p


class Comparison(ctypes.Structure):
    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("value", ctypes.c_uint64),
        ("unused", ctypes.c_uint64),
    )


class Notification(ctypes.Structure):
    """The start of `struct seccomp_notif`."""

    _fields_ = (("id", ctypes.c_uint64), ("pid", ctypes.c_uint32), ("flags", ctypes.c_uint32), ("call", ctypes.c_int))


class Reply(ctypes.Structure):
    """The start of `struct seccomp_notif_resp`."""

    _fields_ = (("id", ctypes.c_uint64), ("value", ctypes.c_int64), ("error", ctypes.c_int32))


def check(result: int) -> int:
    if result < 0:
        raise OSError(-result, f"libseccomp failed: {os.strerror(-result)}")
    return result


def read_unit(path: Path) -> dict[str, list[str]]:
    unit: dict[str, list[str]] = {}
    for key, value in re.findall(r"^(\w+)=(.*)$", path.read_text(), re.MULTILINE):
        unit.setdefault(key, []).extend(value.split())
    return unit


def expand_groups(names: list[str]) -> set[str]:
    """The system calls in these groups, as the installed systemd defines them."""
    listing = subprocess.run(["systemd-analyze", "syscall-filter"], check=True, capture_output=True, text=True).stdout
    groups = dict(re.findall(r"^(@\S+)\n((?: .*\n)+)", listing, re.MULTILINE))
    calls = set()
    pending = list(names)
    while pending:
        name = pending.pop()
        assert not name.startswith("~"), "deny lists are not supported"
        if name.startswith("@"):
            pending += re.findall(r"^ +([@\w-]+)$", groups[name], re.MULTILINE)
        else:
            calls.add(name)
    return calls


def build_filter(unit: dict[str, list[str]], also_denied: list[str]) -> ctypes.c_void_p:
    """Builds a filter that reports each denied call to a listener."""
    context = ctypes.c_void_p(seccomp.seccomp_init(NOTIFY))

    def add_rule(action: int, call: str, *comparisons: Comparison) -> None:
        number = seccomp.seccomp_syscall_resolve_name(call.encode())
        # The groups include the calls of other architectures.
        if number >= 0:
            array = (Comparison * len(comparisons))(*comparisons)
            check(seccomp.seccomp_rule_add_array(context, action, number, len(array), array))

    allowed = expand_groups(["@default", *unit["SystemCallFilter"]]) - set(also_denied)
    for directive in unit.keys() & RESTRICTED_CALLS.keys():
        allowed -= set(RESTRICTED_CALLS[directive])
    for directive in unit.keys() & HIDDEN_CALLS.keys():
        allowed.discard(HIDDEN_CALLS[directive])
        add_rule(ERRNO | errno.ENOSYS, HIDDEN_CALLS[directive])
    for family in unit["RestrictAddressFamilies"]:
        add_rule(ALLOW, "socket", Comparison(0, EQUALS, getattr(socket, family)))
    for call in allowed - {"socket"}:
        add_rule(ALLOW, call)
    return context


def start(command: list[str], state: Path, context: ctypes.c_void_p) -> tuple[int, int]:
    """Returns the program's pid and the filter's listener."""
    ours, theirs = socket.socketpair()
    if pid := os.fork():
        theirs.close()
        _, (listener,), _, _ = socket.recv_fds(ours, 1, 1)
        return pid, listener
    if os.geteuid() == 0:
        user = pwd.getpwnam("nobody")
        os.chown(state, user.pw_uid, user.pw_gid)
        os.setgroups([])
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
    os.chdir("/")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    check(seccomp.seccomp_load(context))
    socket.send_fds(theirs, [b"-"], [check(seccomp.seccomp_notify_fd(context))])
    os.execve(command[0], command, {"HOME": "/nonexistent"})


def deny(listener: int, error: int) -> str | None:
    """Fails one call and returns its name, unless a signal has already interrupted it."""
    notification = ctypes.POINTER(Notification)()
    reply = ctypes.POINTER(Reply)()
    check(seccomp.seccomp_notify_alloc(ctypes.byref(notification), ctypes.byref(reply)))
    name = None
    if seccomp.seccomp_notify_receive(listener, notification) == 0:
        number = notification.contents.call
        name = (seccomp.seccomp_syscall_resolve_num_arch(NATIVE_ARCHITECTURE, number) or b"%d" % number).decode()
        reply.contents.id = notification.contents.id
        reply.contents.error = -error
        # This fails only if the caller is no longer waiting.
        seccomp.seccomp_notify_respond(listener, reply)
    seccomp.seccomp_notify_free(notification, reply)
    return name


def supervise(pid: int, listener: int, error: int) -> set[str]:
    """Denies calls until the program has exited, and returns their names."""
    process = os.pidfd_open(pid)
    poller = select.poll()
    for descriptor in (process, listener, sys.stdin.fileno()):
        poller.register(descriptor, select.POLLIN)
    denied = set()
    deadline = None
    while process not in (ready := dict(poller.poll(1000))):
        if ready.get(listener, 0) & select.POLLIN and (name := deny(listener, error)):
            denied.add(name)
        if sys.stdin.fileno() in ready:
            poller.unregister(sys.stdin)
            os.kill(pid, signal.SIGTERM)
            deadline = time.monotonic() + STOP_SECONDS
        if deadline and time.monotonic() > deadline:
            os.kill(pid, signal.SIGKILL)
    return denied


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--unit", type=Path, required=True)
    parser.add_argument("--work", type=Path, required=True, help="gets a copy of the program, and a directory `state`")
    parser.add_argument("--deny", action="append", default=[], metavar="CALL", help="deny this call too")
    parser.add_argument("--undumpable", action="store_true", help="deny the program its own /proc/self/pagemap")
    parser.add_argument("command", nargs="+")
    args = parser.parse_args()
    unit = read_unit(args.unit)
    context = build_filter(unit, args.deny)

    # The original may be in root's home directory. The process of an unreadable program is not dumpable.
    program = args.work / "program"
    shutil.copyfile(args.command[0], program)
    program.chmod(0o111 if args.undumpable else 0o555)
    args.work.chmod(0o755)
    state = args.work / "state"
    state.mkdir(mode=int(unit["StateDirectoryMode"][0], 8))
    os.umask(int(unit["UMask"][0], 8))

    pid, listener = start([str(program), *args.command[1:]], state, context)
    print(*sorted(supervise(pid, listener, getattr(errno, unit["SystemCallErrorNumber"][0]))))
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))


if __name__ == "__main__":
    main()
