"""Compares every function of math.h and complex.h with glibc, and fails if a declared function is not compared.

usage: sweep.py FAASM RANDOM_SAMPLES
"""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
COMPILER = HERE.parents[2] / "sdk/c/faasm-cc"
OPTIONS = ["-O0", "-fno-builtin", "-ffp-contract=off"]


def declared_functions() -> set[str]:
    headers = "#include <math.h>\n#include <complex.h>\n"
    text = subprocess.check_output([COMPILER, "-D_GNU_SOURCE", "-E", "-P", "-x", "c", "-"], input=headers, text=True)
    return set(re.findall(r"\b([a-z]\w*)\s*\([\w\s,*]*\)\s*;", text))


def sweep(faasm: str, random_samples: str, directory: Path) -> list[str]:
    reference, module, data = directory / "reference", directory / "check.wasm", directory / "samples"
    subprocess.check_call(["gcc", *OPTIONS, HERE / "reference.c", "-lm", "-o", reference])
    subprocess.check_call([COMPILER, *OPTIONS, HERE / "check.c", "-o", module])
    with data.open("wb") as samples:
        subprocess.check_call([reference, random_samples], stdout=samples)
    command = [faasm, "run", "--temporary", module, "--output", "stdout", "--input-file", data, "--timeout", "280s"]
    return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True).splitlines()


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        lines = sweep(sys.argv[1], sys.argv[2], Path(directory))
    swept = {line.split()[1] for line in lines if line.startswith("swept ")}
    declared = declared_functions()
    assert {"expl", "cpowf", "lgammal_r"} <= declared, "the declarations should be recognized"
    print("\n".join(lines))
    problems = [line for line in lines if not line.startswith("swept ")]
    problems += [f"{name} is declared, but is missing from functions.h" for name in sorted(declared - swept)]
    sys.exit("\n".join(problems) or None)


if __name__ == "__main__":
    main()
