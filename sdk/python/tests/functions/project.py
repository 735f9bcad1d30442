"""Uploads small Python projects, and calls them."""

from __future__ import annotations

import re
import subprocess
import textwrap

from support import RUNTIME, Cluster

cluster = Cluster()


class Project:
    """A project with a `main.py`, uploaded with the given flags. `files` has further files by name."""

    def __init__(self, name: str, main: str, *flags: str, files: dict[str, str] | None = None, check: bool = True):
        for file, text in {"faasm.toml": "", **(files or {}), "main.py": main}.items():
            cluster.write(f"{name}/{file}", text)
        self.directory = cluster.directory / name
        self.name = f"{cluster.user}/{name}"
        self.upload = cluster.run("upload", self.name, self.directory, *flags, check=check)

    def call(self, *args: str, input: str = "", env: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
        """Invokes the function. The result's stderr is the call's log."""
        variables = [word for variable in env for word in ("-e", variable)]
        done = cluster.run("invoke", self.name, *variables, "--", *args, input=input, check=False)
        done.stderr = re.sub(r"(?m)^faasm: (call|returned) .*\n", "", done.stderr)
        return done

    def output(self, *args: str, input: str = "", env: tuple[str, ...] = ()) -> str:
        """Invokes the function, which must succeed, and returns its output."""
        done = self.call(*args, input=input, env=env)
        assert done.returncode == 0, f"exit code {done.returncode}:\n{done.stderr}"
        return done.stdout

    def run_natively(self, *args: str, input: str = "") -> subprocess.CompletedProcess[str]:
        """Runs `main.py` with native Python, and reports paths as the function sees them."""
        command = [RUNTIME / "native/bin/python3.13", "-EB", "-Xutf8", self.directory / "main.py", *args]
        done = subprocess.run(command, input=input, capture_output=True, text=True, timeout=120, check=False)
        done.stdout = done.stdout.replace(str(self.directory), "/opt/app")
        done.stderr = done.stderr.replace(str(self.directory), "/opt/app")
        return done


def select_by_argument(cases: dict[str, str]) -> str:
    """Returns a script that runs, at its top level, the case that its first argument names."""
    parts = ["import sys\n"]
    for name, source in cases.items():
        parts.append(f"if sys.argv[1] == {name!r}:\n{textwrap.indent(textwrap.dedent(source), '    ')}\n")
    return "".join(parts)
