"""Upgrades a loaded three-node cluster from an earlier build, and verifies every result.

The nodes are restarted one at a time with the new build, then with the old one, and with the new
one again. Then the upgrade is finalized. Meanwhile clients write values and files, and submit
durable calls that may not be retried. An MPI job spans the nodes after each restart. Durable
actors and suspended jobs, which the old build's SDKs have created, must outlast all steps. Each new
feature must work or name `faasm upgrade finalize` before the last step, and must work after it.
"""

import argparse
import json
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from builds import REPO, TARGET, Build, cargo_build, old_build, set_up_toolchains
from carried import CarriedWork
from checks import TIMEOUT_S, TestError, say
from features import FEATURES
from load import Load
from nodes import NODES, Cluster
from trial import Trial


def roll(cluster: Cluster, load: Load, trial: Trial, build: Build, nodes: tuple[str, ...]) -> None:
    for node in nodes:
        started = time.monotonic()
        cluster.stop(node)
        load.wait_for_progress()
        cluster.start(node, build)
        cluster.faasm(build, "upgrade", "wait")
        load.wait_for_progress()
        say(f"{node} runs the {build.name} build ({time.monotonic() - started:.1f} s)")
        trial.run_jobs()
    load.verify_writes()


def upgrade(cluster: Cluster, old: Build, new: Build, arguments: argparse.Namespace) -> None:
    cluster.create(old)
    carried = CarriedWork(cluster, old, new, arguments.languages)
    trial = Trial(cluster, old, new, arguments.languages)
    version = json.loads(cluster.faasm(old, "upgrade", "status", "--json"))["cluster_version"]
    if arguments.simulate:
        new.environment["FAASM_TEST_PROTOCOL"] = f"{version}-{version + 1}"
    load = Load(cluster, arguments.clients)
    load.wait_for_progress()
    load.add_backlog()
    # The features are tried with a minority of new nodes in the first pass, and a majority in the second.
    for nodes in (NODES[:1], NODES[1:]):
        roll(cluster, load, trial, new, nodes)
        carried.advance()
        trial.try_features(FEATURES, is_finalized=False)
    roll(cluster, load, trial, old, NODES)
    carried.advance()
    trial.verify_stored()
    for nodes in (NODES[:2], NODES[2:]):
        roll(cluster, load, trial, new, nodes)
        carried.advance()
        trial.try_features(FEATURES, is_finalized=False)
    say(cluster.faasm(new, "upgrade", "finalize"))
    load.wait_for_progress()
    trial.try_features(FEATURES, is_finalized=True)
    if json.loads(cluster.faasm(new, "upgrade", "status", "--json"))["cluster_version"] > version:
        cluster.stop("n3")
        if cluster.spawn("n3", old).wait(TIMEOUT_S) == 0:
            raise TestError("the old build started after the upgrade was finalized")
        say(f"The old build no longer starts: {cluster.last_log_line('n3')}")
        cluster.start("n3", new)
        cluster.faasm(new, "upgrade", "wait")
    carried.finish()
    trial.run_jobs()
    trial.verify_stored()
    load.verify()
    if trial.failures:
        raise TestError(f"these checks failed: {', '.join(sorted(trial.failures))}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/upgrade-test", description=__doc__)
    parser.add_argument("old", help="the commit to upgrade from, or the path of its binary")
    parser.add_argument("--new", type=Path, help="the new binary (default: build the working tree)")
    parser.add_argument(
        "--build-only", action="store_true", help="only build the old binary, and its toolchains for --lang"
    )
    parser.add_argument("--options", type=Path, help="a file with settings for the nodes")
    parser.add_argument("--clients", type=int, default=4, help="concurrent clients (default: 4)")
    parser.add_argument(
        "--simulate",
        action="store_true",
        help="make the new build, which must be a debug build, claim the next protocol version",
    )
    parser.add_argument(
        "--lang",
        dest="languages",
        action="append",
        choices=("c", "python"),
        default=[],
        help="also run the checks that need this toolchain; MPI needs c (repeatable)",
    )
    arguments = parser.parse_args()
    if arguments.clients < 1:
        parser.error("--clients must be at least 1")
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="faasm-upgrade-")), arguments.options)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        old = old_build(arguments.old)
        probe = subprocess.run([old.binary, "help", "upgrade"], capture_output=True, check=False)
        if probe.returncode != 0:
            raise TestError("the old build needs the full stop that CHANGELOG.md describes")
        set_up_toolchains(old, arguments.languages, cluster.environment)
        if arguments.build_only:
            say(str(old.binary))
            shutil.rmtree(cluster.root)
            return 0
        new = Build("new", arguments.new.resolve() if arguments.new else cargo_build(REPO, TARGET))
        upgrade(cluster, old, new, arguments)
        subprocess.run([REPO / "tests/kit/report-panics", cluster.root], check=True)
    except (TestError, OSError, subprocess.SubprocessError, KeyboardInterrupt) as error:
        print(f"upgrade-test: {str(error) or 'interrupted'}", file=sys.stderr)
        if cluster.processes:
            print(f"The nodes' data and logs are in {cluster.root}", file=sys.stderr)
        else:
            shutil.rmtree(cluster.root)
        return 1
    finally:
        cluster.kill_all()
    shutil.rmtree(cluster.root)
    return 0


if __name__ == "__main__":
    sys.exit(main())
