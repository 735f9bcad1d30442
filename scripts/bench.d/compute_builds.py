"""Finds, downloads and compiles the benchmarks of `scripts/bench compute`."""
import enum
import functools
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from benchlib import FAASM, HERE, ROOT

KERNELS = Path(HERE, "kernels")
SDK = Path(ROOT, "sdk", "c")
BUILDS = Path(os.environ.get("CARGO_TARGET_DIR", Path(ROOT, "target")), "bench-compute").absolute()
CACHE = Path(os.environ.get("FAASM_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "faasm"))
OPTIMIZATION = "-O3"
RUST_TARGET = "wasm32-wasip1"
# Time limits, in seconds.
FETCH_TIMEOUT = 120
BUILD_TIMEOUT = 1800


class Target(enum.Enum):
    FAASM = "faasm"
    LP64 = "faasm-lp64"
    GCC = "gcc"
    NATIVE = "gcc-march-native"


ABI_OPTIONS = {Target.FAASM: "-milp32", Target.LP64: "-mlp64"}


class Unavailable(Exception):
    """The sources or the compiler of a benchmark cannot be obtained."""


class BuildError(Exception):
    """A compiler failed."""


@dataclass(frozen=True)
class Library:
    """C sources that a crate on crates.io bundles."""

    crate: str
    version: str
    sha256: str
    # The directory with the headers, relative to the crate. The patterns are relative to it.
    subdirectory: str
    patterns: tuple[str, ...]
    excluded: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    @property
    def stem(self) -> str:
        return f"{self.crate}-{self.version}"

    @property
    def directory(self) -> Path:
        return BUILDS / "sources" / self.stem / self.subdirectory

    def sources(self) -> list[Path]:
        paths = (path for pattern in self.patterns for path in self.directory.glob(pattern))
        return sorted(path for path in paths if path.name not in self.excluded)


# The key is the name of the program in kernels/programs that uses the library.
LIBRARIES = {
    "lua": Library(
        crate="lua-src", version="547.1.0",
        sha256="2a1074d33e0b22489633685b9a33193d766dbf5d802d33a6639a97b3c99f8ebf",
        subdirectory="lua-5.4.7", patterns=("*.c",),
        # The program opens only the libraries that it uses.
        excluded=("linit.c", "liolib.c", "loadlib.c", "loslib.c")),
    "sqlite": Library(
        crate="libsqlite3-sys", version="0.35.0",
        sha256="133c182a6a2c87864fe97778797e46c7e999672690dc9fa3ee8e241aa4a9c13f",
        subdirectory="sqlite3", patterns=("sqlite3.c",),
        options=("-DSQLITE_THREADSAFE=0", "-DSQLITE_OMIT_LOAD_EXTENSION", "-DSQLITE_TEMP_STORE=3")),
    "zstd": Library(
        crate="zstd-sys", version="2.2.1+zstd.1.6.0",
        sha256="f2942abde77c8e89708627091e1001f664c8f50e4979ca99d0d30a4ee5f40127",
        subdirectory="zstd/lib", patterns=("common/*.c", "compress/*.c", "decompress/*.c"),
        # Every target compiles the C decoder; x86-64 would otherwise use one written in assembly.
        options=("-DZSTD_DISABLE_ASM",)),
}


@dataclass(frozen=True)
class Benchmark:
    source: Path
    library: Library | None = None

    @property
    def name(self) -> str:
        return self.source.stem

    @property
    def group(self) -> str:
        return "programs" if self.library else "kernels"

    @property
    def is_rust(self) -> bool:
        return self.source.suffix == ".rs"


def benchmarks() -> list[Benchmark]:
    kernels = [Benchmark(path) for path in sorted(KERNELS.iterdir()) if path.suffix in (".c", ".cpp", ".rs")]
    return kernels + [Benchmark(KERNELS / "programs" / f"{name}.c", library) for name, library in LIBRARIES.items()]


def run_tool(command: list[str], timeout: int = BUILD_TIMEOUT) -> str:
    """Returns the tool's output. The SDK's compilers use the binary that is being measured."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
                              timeout=timeout, env={**os.environ, "FAASM": FAASM})
    except (OSError, subprocess.TimeoutExpired) as error:
        raise BuildError(f"cannot run {command[0]}: {error}") from error
    if done.returncode:
        raise BuildError(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}".rstrip())
    return done.stdout


def find_archive(library: Library) -> Path | None:
    """Returns the archive in Cargo's cache that has the pinned hash."""
    home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    archives = home.glob(f"registry/cache/*/{library.stem}.crate")
    return next((path for path in archives if hashlib.sha256(path.read_bytes()).hexdigest() == library.sha256), None)


def download(library: Library) -> Path:
    """Downloads through Cargo, so that its mirror and proxy settings apply."""
    version = library.version.partition("+")[0]
    with tempfile.TemporaryDirectory() as work:
        manifest = Path(work, "Cargo.toml")
        manifest.write_text('[package]\nname = "fetch"\nversion = "0.0.0"\nedition = "2024"\n'
                            '[lib]\npath = "lib.rs"\n[workspace]\n[dependencies]\n'
                            f'{library.crate} = {{ version = "={version}", default-features = false }}\n',
                            encoding="utf-8")
        Path(work, "lib.rs").touch()
        try:
            run_tool(["cargo", "fetch", "--quiet", "--manifest-path", str(manifest)], FETCH_TIMEOUT)
        except BuildError as error:
            raise Unavailable(f"cannot download {library.stem}: {error}") from error
    archive = find_archive(library)
    if not archive:
        raise Unavailable(f"Cargo's cache has no {library.stem}.crate with the SHA-256 hash {library.sha256}")
    return archive


def unpack(library: Library) -> None:
    archive = find_archive(library) or download(library)
    sources = BUILDS / "sources"
    sources.mkdir(parents=True, exist_ok=True)
    # The rename ensures that an interrupted run leaves no partial tree.
    with tempfile.TemporaryDirectory(dir=sources) as work:
        run_tool(["tar", "-xzf", str(archive), "-C", work])
        Path(work, library.stem).rename(sources / library.stem)


def prepare(benchmark: Benchmark) -> None:
    """Obtains what the benchmark needs, or raises Unavailable."""
    if benchmark.library and not benchmark.library.directory.exists():
        unpack(benchmark.library)
    if benchmark.is_rust:
        if not shutil.which("rustc"):
            raise Unavailable("rustc is not installed")
        if not Path(run_tool(["rustc", "--print", "target-libdir", "--target", RUST_TARGET]).strip()).is_dir():
            raise Unavailable(f"the Rust target is not installed: run `rustup target add {RUST_TARGET}`")


def targets(benchmark: Benchmark) -> list[Target]:
    """Rust has only one ABI."""
    return [target for target in Target if not (benchmark.is_rust and target is Target.LP64)]


def compile_command(benchmark: Benchmark, target: Target) -> list[str]:
    if benchmark.is_rust:
        options = {Target.FAASM: ["--target", RUST_TARGET], Target.GCC: [], Target.NATIVE: ["-Ctarget-cpu=native"]}
        return ["rustc", "--edition=2024", "-Copt-level=3", *options[target], str(benchmark.source)]
    is_cxx = benchmark.source.suffix == ".cpp"
    if target in ABI_OPTIONS:
        command = [str(SDK / ("faasm-c++" if is_cxx else "faasm-cc")), ABI_OPTIONS[target]]
    else:
        command = ["g++" if is_cxx else "gcc", *(["-march=native"] if target is Target.NATIVE else [])]
    command += [OPTIMIZATION, str(benchmark.source)]
    if library := benchmark.library:
        command += [f"-I{library.directory}", *library.options, *map(str, library.sources())]
    return [*command, "-lm"]


def file_versions(paths: Iterable[Path]) -> str:
    statuses = ((path, path.stat()) for path in sorted(paths) if path.is_file())
    return "".join(f"{path} {status.st_size} {status.st_mtime_ns}\n" for path, status in statuses)


@functools.cache
def compiler_version(target: Target, is_rust: bool) -> str:
    """Returns text that changes when the compiler, its libraries or the processor's features change."""
    if is_rust:
        return run_tool(["rustc", "--version"]) + run_tool(["rustc", "-Ctarget-cpu=native", "--print", "cfg"])
    if target in ABI_OPTIONS:
        libraries = CACHE / ("c-lp64" if target is Target.LP64 else "c")
        files = [Path(shutil.which(FAASM) or FAASM), *SDK.rglob("*"), *libraries.rglob("*")]
        return run_tool([str(SDK / "faasm-cc"), ABI_OPTIONS[target], "--print-toolchain"]) + file_versions(files)
    return run_tool(["gcc", "--version"]) + run_tool(["gcc", "-march=native", "-dM", "-E", "-x", "c", "-"])


def build(benchmark: Benchmark, target: Target, progress: Callable[[str], None]) -> Path:
    """Returns the executable or module, and compiles it unless the cached one is current."""
    output = BUILDS / target.value / (benchmark.name + (".wasm" if target in ABI_OPTIONS else ""))
    command = [*compile_command(benchmark, target), "-o", str(output)]
    sources = [path.read_bytes() for path in [benchmark.source, KERNELS / "kernel.h"]]
    inputs = (command, sources, compiler_version(target, benchmark.is_rust))
    key = hashlib.sha256(repr(inputs).encode()).digest()
    stamp = output.with_suffix(".key")
    if not (output.exists() and stamp.exists() and stamp.read_bytes() == key):
        progress(f"Compiling {benchmark.name} for {target.value}")
        output.parent.mkdir(parents=True, exist_ok=True)
        stamp.unlink(missing_ok=True)
        run_tool(command)
        stamp.write_bytes(key)
    return output
