"""Compiles the extension modules of numpy and mpi4py into one static library.

usage: build.py SOURCES TOOLS WORK PREFIX JOBS

SOURCES contains the patched projects, and TOOLS the unpacked wheels of Cython and ninja. Files in WORK are reused, so an
interrupted build resumes. PREFIX has the headers of CPython, and receives lib/libnumpy.a and lib/numpy_config.py.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent

# The SDK's default of interleaving vector loops four times would enlarge numpy's thousands of loops for little gain.
FLAGS = ["-O2", "-w", "-DNDEBUG", "-DHAVE_CBLAS", "-mllvm", "-force-vector-interleave=2"]

# Meson compiles extensions for shared libraries, which makes them slower, and with the native interpreter's headers.
COMPILER = """#!/bin/sh
for argument; do
    shift
    [ "$argument" = -fPIC ] || set -- "$@" "$argument"
done
exec {name} -I{include} "$@"
"""

CROSS_FILE = f"""
[binaries]
c = 'wasm-cc'
cpp = 'wasm-c++'
ar = 'ar'
python = {sys.executable!r}

[built-in options]
c_args = {FLAGS}
cpp_args = {FLAGS}

[properties]
needs_exe_wrapper = true
skip_sanity_check = true
longdouble_format = 'IEEE_QUAD_LE'

[host_machine]
system = 'wasi'
cpu_family = 'wasm32'
cpu = 'wasm32'
endian = 'little'
"""

# The targets of numpy's build that only its tests need, or that would duplicate symbols.
UNUSED_OBJECTS = re.compile(r"_tests[._]|/(lib)?_simd[._]")


def update(path: Path, contents: bytes, mode: int = 0o644) -> None:
    """Writes a file unless it is unchanged, which keeps ninja from rebuilding what depends on it."""
    if not path.is_file() or path.read_bytes() != contents:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(contents)
        path.chmod(mode)


def update_tree(source: Path, destination: Path) -> None:
    """Copies the files that differ."""
    for path in source.rglob("*"):
        if path.is_file():
            update(destination / path.relative_to(source), path.read_bytes(), path.stat().st_mode)


def install_tools(tools: Path, work: Path) -> None:
    """Puts the compilers, Cython, ninja and this interpreter, as `python3`, first in PATH."""
    update_tree(tools, work / "tools")
    python = shlex.quote(sys.executable)
    update(work / "bin/python3", f'#!/bin/sh\nexec {python} "$@"\n'.encode(), 0o755)
    cython = f'#!/bin/sh\nPYTHONPATH={shlex.quote(str(work / "tools"))} exec {python} -m cython "$@"\n'
    update(work / "bin/cython", cython.encode(), 0o755)
    for driver in ("cc", "c++"):
        wrapper = COMPILER.format(name=f"faasm-{driver}", include=shlex.quote(str(work / "include")))
        update(work / f"bin/wasm-{driver}", wrapper.encode(), 0o755)
    update(work / "bin/ninja", next(tools.glob("*.data/scripts/ninja")).read_bytes(), 0o755)
    os.environ["PATH"] = f"{work / 'bin'}:{os.environ['PATH']}"
    for name in ("CYTHON", "NINJA"):
        os.environ.pop(name, None)


def configure(sources: Path, work: Path, prefix: Path) -> None:
    """Brings the copy of the sources up to date, and generates the ninja file if there is none."""
    project = sources / "numpy"
    (sources / "mpi4py").rename(project / "mpi4py")
    shutil.copytree(HERE, project / "faasm")
    update_tree(project, work / "source")
    update_tree(prefix / "include/python3.13", work / "include")
    update(work / "cross.ini", CROSS_FILE.encode())
    if not (work / "out/build.ninja").exists():
        shutil.rmtree(work / "out", ignore_errors=True)
        meson = [sys.executable, "source/vendored-meson/meson/meson.py"]
        options = ["--buildtype=plain", "-Dblas=none", "-Dlapack=none", "--prefix=/opt/numpy"]
        subprocess.run([*meson, "setup", "out", "source", "--cross-file=cross.ini", *options], cwd=work, check=True)


def main(sources: Path, tools: Path, work: Path, prefix: Path, jobs: str) -> None:
    """Builds the objects of all extension modules, without linking the shared libraries that Meson would."""
    install_tools(tools, work)
    configure(sources, work, prefix)
    out = work / "out"
    subprocess.run(["ninja", "build.ninja"], cwd=out, check=True)
    outputs = {command["output"] for command in json.loads((out / "compile_commands.json").read_bytes())}
    objects = sorted(name for name in outputs if name.endswith(".o") and not UNUSED_OBJECTS.search(name))
    subprocess.run(["ninja", "-j", jobs, *objects], cwd=out, check=True)
    library = prefix / "lib/libnumpy.a"
    library.unlink(missing_ok=True)
    subprocess.run(["ar", "qcD", library, *objects], cwd=out, check=True)
    shutil.copyfile(out / "numpy/__config__.py", prefix / "lib/numpy_config.py")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3]), Path(sys.argv[4]), sys.argv[5])
