"""Runs the builder's pip in a fork of a process that has already imported it. Imports take most of pip's time.

The builder finds the command `python3.13` of `start` in PATH, and uses it as the interpreter for `installer.py`.
As a script, this module is the server. It handles one command at a time.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import json
import marshal
import os
import shlex
import socket
import subprocess
import sys
import tempfile
import traceback
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NoReturn

# With this, pip starts in a new process. It omits the shims of a version manager, which are slow.
PLAIN_PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.defpath}"
# `-c` is the builder's check of an interpreter. Only `install` is for the platform that the server has prepared.
COMMAND = """#!/bin/sh
if [ "$1" = -c ]; then echo "$0"; exit; fi
if [ "$4" != install ]; then exec {python} "$@"; fi
exec {python} -I -S -c {client} "${{0%/*}}" "$@"
"""
# The response is pip's output, followed by a byte with its exit code.
CLIENT = """
import _socket, marshal, posix, sys
request = marshal.dumps((sys.argv[2:], posix.environ, posix.getcwd()))
posix.chdir(sys.argv[1])
connection = _socket.socket(_socket.AF_UNIX)
connection.connect("socket")
connection.sendall(request)
connection.shutdown(_socket.SHUT_WR)
response = b"".join(iter(lambda: connection.recv(1 << 16), b""))
sys.stdout.buffer.write(response[:-1])
sys.exit(response[-1])
"""
PRELOADED = (
    "cli.main",
    "commands.install",
    "metadata.importlib",
    "network.session",
    "operations.install.wheel",
    "resolution.resolvelib.resolver",
)


@contextlib.contextmanager
def start() -> Iterator[dict[str, str]]:
    """Runs a server, and yields the environment variables with which a build uses it."""
    with tempfile.TemporaryDirectory() as directory:
        command = Path(directory, "python3.13")
        command.write_text(COMMAND.format(python=shlex.quote(sys.executable), client=shlex.quote(CLIENT)))
        command.chmod(0o755)
        arguments = [sys.executable, "-I", "-X", "utf8", os.path.abspath(__file__)]
        with subprocess.Popen(arguments, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as server:
            try:
                assert server.stdout and server.stdout.readline(), "the server should start"
                # With `legacy-certs`, pip does not load the system's certificates, which the tests do not need.
                yield {"PATH": f"{directory}{os.pathsep}{PLAIN_PATH}", "PIP_USE_DEPRECATED": "legacy-certs"}
            finally:
                server.kill()


def start_for_class(test_class: type[unittest.TestCase]) -> dict[str, str]:
    """Like `start`, but the server runs until the last test of the class has ended."""
    stack = contextlib.ExitStack()
    test_class.addClassCleanup(stack.close)
    return stack.enter_context(start())


def _load(script: str, pip: str, plan_file: str) -> Callable[[], int]:
    """Imports pip in the same order as `installer.py`, and returns the `main` of that script."""
    sys.dont_write_bytecode = True
    sys.path.insert(0, os.path.dirname(script))
    installer = importlib.import_module("installer")
    importlib.import_module("indexes.chooser")
    sys.dont_write_bytecode = False
    # The link to a test's own runtime disappears with that test.
    sys.path[0] = os.path.realpath(pip)
    plan = json.loads(Path(plan_file).read_bytes())
    installer.target_platform(plan["versions"]["python"], plan["platform"])
    for name in PRELOADED:
        importlib.import_module(f"pip._internal.{name}")
    # Otherwise, a collection in a fork would copy most of the pages.
    gc.freeze()
    return installer.main


def _run(main: Callable[[], int], connection: socket.socket, request: Any) -> NoReturn:
    code = 1
    try:
        for descriptor in (1, 2):
            os.dup2(connection.fileno(), descriptor)
        sys.argv, environment, directory = request
        os.environb.clear()
        os.environb.update(environment)
        os.chdir(directory)
        tempfile.tempdir = None
        code = main()
    except BaseException:  # noqa: BLE001 - The fork must not return to the server's loop.
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


def _serve() -> None:
    main = None
    with socket.socket(socket.AF_UNIX) as listener:
        # The path is relative, because that of a socket is limited to about 100 bytes.
        listener.bind("socket")
        listener.listen()
        print("ready", flush=True)
        while True:
            with listener.accept()[0] as connection, connection.makefile("rb") as reader:
                request = marshal.loads(reader.read())
                main = main or _load(*request[0][:3])
                child = os.fork()
                if child == 0:
                    _run(main, connection, request)
                code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
                connection.sendall(bytes([code % 256]))


if __name__ == "__main__":
    _serve()
