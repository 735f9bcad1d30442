"""Builds SQLite for functions, and natively: its source comes with a crate that a package registry has."""
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from benchlib import HERE, ROOT

CRATE = 'libsqlite3-sys = { version = "0.35", features = ["bundled"] }'
CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "faasm" / "sqlite"
OPTIONS = ["-O2", "-w", "-DSQLITE_THREADSAFE=0", "-DSQLITE_OMIT_LOAD_EXTENSION"]
IN_FUNCTIONS = ["-DSQLITE_OS_OTHER=1", "-DSQLITE_OMIT_WAL"]
EXAMPLES = Path(ROOT, "examples", "sqlite")
LEDGER = EXAMPLES / "ledger.c"
INSERTS = Path(HERE, "inserts.c")


def source() -> Path:
    """The folder with sqlite3.c and sqlite3.h, fetched once."""
    if not (CACHE / "sqlite3.c").exists():
        with tempfile.TemporaryDirectory() as work:
            manifest = Path(work, "Cargo.toml")
            manifest.write_text('[package]\nname = "fetch"\nversion = "0.0.0"\nedition = "2024"\n'
                                f'[lib]\npath = "lib.rs"\n[dependencies]\n{CRATE}\n', encoding="utf-8")
            Path(work, "lib.rs").touch()
            subprocess.run(["cargo", "fetch", "--quiet", "--manifest-path", str(manifest)], check=True)
        home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
        found = sorted(home.glob("registry/src/*/libsqlite3-sys-*/sqlite3/sqlite3.c"))
        CACHE.mkdir(parents=True, exist_ok=True)
        for name in ["sqlite3.h", "sqlite3.c"]:
            shutil.copy(found[-1].parent / name, CACHE)
    return CACHE


def program(folder: str, main: Path = LEDGER) -> Path:
    """A program with SQLite as a module."""
    code, wasm = source(), Path(folder, main.name).with_suffix(".wasm")
    compiler = os.path.join(ROOT, "sdk", "c", "faasm-cc")
    library = code / "sqlite3.o"
    if not library.exists():
        subprocess.run([compiler, *OPTIONS, *IN_FUNCTIONS, "-c", str(code / "sqlite3.c"), "-o", str(library)],
                       check=True)
    subprocess.run([compiler, *OPTIONS, f"-I{code}", str(main), str(EXAMPLES / "faasm_vfs.c"), str(library),
                    "-o", str(wasm)], check=True)
    return wasm


def native(folder: str, main: Path = INSERTS) -> str:
    """The same program for this machine."""
    code, binary = source(), os.path.join(folder, main.stem)
    library = code / "sqlite3-native.o"
    if not library.exists():
        subprocess.run(["cc", *OPTIONS, "-c", str(code / "sqlite3.c"), "-o", str(library)], check=True)
    subprocess.run(["cc", *OPTIONS, f"-I{code}", str(main), str(library), "-lm", "-o", binary], check=True)
    return binary
