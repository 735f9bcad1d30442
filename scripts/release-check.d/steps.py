"""The steps of the release check, in the order in which they run."""

import os
import sys
from pathlib import Path

from engine import Step, main

REPO = Path(__file__).resolve().parents[2]
HERE = "scripts/release-check.d"
MINUTE = 60
HOUR = 60 * MINUTE
BUILD = ("release-build",)
WHEEL = (*BUILD, "wheel-build")
ALL_TESTS = 'scripts/test --all --strict --resume "$RELEASE_STEP_DIR/results"'
COMBINED = f"FAASM_COMBINED_FAULTS=1000 scripts/test --strict --timeout {9 * HOUR} faults::combined::nothing"
SIMULATION = f"FAASM_SIM_SECONDS={HOUR} scripts/test --strict --timeout {2 * HOUR} state::sim::random_faults"

# The deadlines only detect hangs. They allow for a busy machine with two cores and empty caches.
STEPS = [
    Step("setup", "scripts/setup --all", 5 * HOUR, is_preparation=True),
    Step("check", "scripts/check", 90 * MINUTE),
    Step("patch-releases", f"{HERE}/patch-releases", 15 * MINUTE),
    Step("tests", f"FAASM_ABI=ilp32 {ALL_TESTS}", 16 * HOUR),
    Step("tests-lp64", f"FAASM_ABI=lp64 {ALL_TESTS}", 16 * HOUR),
    Step("mpi-restores", f"{HERE}/mpi-restores", 4 * HOUR),
    Step("state-simulation", SIMULATION, 3 * HOUR),
    Step("faults-3", f"FAASM_COMBINED_NODES=3 FAASM_COMBINED_ZONES=0 FAASM_COMBINED_WORKERS=0 {COMBINED}", 10 * HOUR),
    Step("faults-5", f"FAASM_COMBINED_NODES=5 FAASM_COMBINED_ZONES=3 FAASM_COMBINED_WORKERS=2 {COMBINED}", 10 * HOUR),
    Step("demo", "scripts/demo --build", HOUR),
    Step("first-demo", 'CARGO_TARGET_DIR="$RELEASE_STEP_DIR/target" scripts/demo --build', HOUR),
    Step("demo-sgd", "scripts/demo --build sgd", HOUR),
    Step("demo-mpi", "scripts/demo --build mpi", HOUR),
    Step("demo-files", "scripts/demo --build files", HOUR),
    Step("demo-actors", "scripts/demo --build actors", HOUR),
    Step("demo-checkpoint", "scripts/demo --build checkpoint", HOUR),
    Step("demo-inference", "scripts/demo --build inference", HOUR),
    Step("demo-python", "scripts/demo --build python --with numpy", 2 * HOUR),
    Step("release-build", f"{HERE}/release-build", 4 * HOUR, is_preparation=True),
    Step("cargo-install", f"{HERE}/cargo-install", 20 * MINUTE, BUILD),
    Step("oldest-glibc", f"{HERE}/oldest-glibc", 30 * MINUTE, BUILD),
    Step("aarch64", f"{HERE}/aarch64", 4 * HOUR, BUILD),
    Step("wheel-build", f"{HERE}/wheel-build", 8 * HOUR, BUILD, is_preparation=True),
    Step("wheel", f"{HERE}/wheel", 2 * HOUR, WHEEL),
    Step("debian-package", f"{HERE}/debian-package", HOUR, WHEEL),
    Step("systemd", f"{HERE}/systemd", 2 * HOUR, BUILD),
    Step("container-image", f"{HERE}/container-image", 30 * MINUTE, BUILD),
    Step("python-package", f"{HERE}/python-package", HOUR, BUILD),
    Step("unprivileged", f"{HERE}/unprivileged", 4 * HOUR, BUILD),
    Step("previous-build", f"{HERE}/previous-build", 4 * HOUR, is_preparation=True),
    Step("upgrade", f"{HERE}/upgrade", 4 * HOUR, (*BUILD, "previous-build")),
    Step("previous-client", f"{HERE}/previous-client", HOUR, BUILD),
    Step("cpython", f"{HERE}/cpython", 3 * HOUR, BUILD),
    Step("python-extensions", f"{HERE}/python-extensions", 8 * HOUR, BUILD),
    Step("python-libraries", f"{HERE}/python-libraries", 12 * HOUR, BUILD),
    Step("lapack", f"{HERE}/lapack", 4 * HOUR, BUILD),
    Step("pnetcdf", f"{HERE}/pnetcdf", 2 * HOUR, BUILD),
]

if __name__ == "__main__":
    # These variables could select another binary or the user's own cluster, or shorten the tests.
    for name in list(os.environ):
        if name.startswith("FAASM") and name not in ("FAASM_CACHE", "FAASM_MPICC"):
            del os.environ[name]
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"
    sys.exit(main(STEPS, REPO, REPO / os.environ.get("CARGO_TARGET_DIR", "target") / "release-check"))
