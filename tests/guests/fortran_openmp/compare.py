"""Compares generated OpenMP programs under `faasm fc` with gfortran. FAASM names the binary.

gfortran itself fails on some valid cases, so it also builds the serial form of each, which decides.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from cases import LEVELS, Case, generate, program

HELPERS = Path(__file__).resolve().with_name("helpers.f90")
# Starting the compilers and a node costs as much as many cases.
BATCH_SIZE = 50
TIMEOUT_SECONDS = 240
NATIVE_TIMEOUT_SECONDS = 20
# More disagreement between gfortran's two builds would mean that the serial forms are not equivalent.
MAX_GFORTRAN_FAILURES = 0.2


def execute(command: list[str], directory: str, timeout: int) -> tuple[list[str], str]:
    """Returns the lines of output, and a description of the failure if there is one."""
    environment = {**os.environ, "OMP_WAIT_POLICY": "passive"}
    try:
        done = subprocess.run(
            command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout, check=False
        )
    except subprocess.TimeoutExpired as expired:
        return (expired.stdout or b"").decode(errors="replace").splitlines(), "timed out"
    failure = f"exit code {done.returncode}: {done.stderr.decode(errors='replace')[:600]}" if done.returncode else ""
    return done.stdout.decode(errors="replace").splitlines(), failure


@dataclass(frozen=True)
class Compiler:
    build: list[str]
    run: list[str]
    timeout: int

    def results(self, cases: list[Case]) -> list[str]:
        """The output or failure of each case. A case that fails does not hide the others."""
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "cases.F90").write_text(program(cases))
            command = [*self.build, "-w", "-ffree-line-length-none", "cases.F90", str(HELPERS)]
            _, failure = execute(command, directory, TIMEOUT_SECONDS)
            if failure and len(cases) <= 1:
                return [f"does not compile: {failure}"]
            if failure:
                half = len(cases) // 2
                return self.results(cases[:half]) + self.results(cases[half:])
            results: list[str] = []
            while len(results) < len(cases):
                lines, failure = execute([*self.run, str(len(results))], directory, self.timeout)
                results += lines
                if len(results) < len(cases):
                    results.append(failure or "no output")
                elif failure:
                    results[-1] = failure
            return results


def gfortran(*options: str) -> Compiler:
    return Compiler(["gfortran", *options], ["./a.out"], NATIVE_TIMEOUT_SECONDS)


def faasm(level: str) -> Compiler:
    binary = os.environ.get("FAASM", "faasm")
    run = [binary, "run", "--temporary", "--quiet", "--output", "stdout", "cases.wasm", "--"]
    return Compiler([binary, "fc", "-fopenmp", level, "-o", "cases.wasm"], run, TIMEOUT_SECONDS)


def batches(cases: list[Case]) -> list[list[Case]]:
    groups = [[case for case in cases if case.level == level] for level in LEVELS]
    return [group[start : start + BATCH_SIZE] for group in groups for start in range(0, len(group), BATCH_SIZE)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=0, help="the seed of the first case")
    parser.add_argument("--count", type=int, default=1000, help="the number of cases")
    parser.add_argument("--source", action="store_true", help="print the program instead of running it")
    arguments = parser.parse_args()
    cases = [generate(arguments.first + index) for index in range(arguments.count)]
    if arguments.source:
        print(program(cases))
        return 0
    failures = gfortran_failures = 0
    for batch in batches(cases):
        accepted = [case for case in batch if not case.gfortran_rejects]
        natives = dict(zip(accepted, gfortran("-fopenmp").results(accepted)))
        for case, serial, ours in zip(batch, gfortran().results(batch), faasm(batch[0].level).results(batch)):
            native = natives.get(case, "rejected")
            gfortran_failures += case in natives and native != serial
            if ours != serial or not ours.startswith(f"{case.number} "):
                failures += 1
                print(f"{case}\n  serial:   {serial}\n  gfortran: {native}\n  faasm:    {ours}", file=sys.stderr)
    print(f"{len(cases)} cases, {failures} failed; gfortran differs from the serial form in {gfortran_failures}")
    return int(failures > 0 or gfortran_failures > 1 + MAX_GFORTRAN_FAILURES * len(cases))


if __name__ == "__main__":
    sys.exit(main())
