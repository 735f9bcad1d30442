"""Prints the licences of the third-party crates in the binary, with each distinct text once."""

import collections
import json
import platform
import re
import subprocess
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
LICENSE_NAME = re.compile(r"licen[sc]e|copying|copyright|notice", re.IGNORECASE)
RULE = "=" * 80


def cargo(*args: str) -> str:
    return subprocess.check_output(["cargo", *args, "--locked"], cwd=REPO, text=True)


def main() -> None:
    tree = cargo("tree", "--package=faasm", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    metadata = cargo("metadata", "--format-version=1", f"--filter-platform={platform.machine()}-unknown-linux-gnu")
    crates_by_text = collections.defaultdict(set)
    print("The faasm binary contains Rust's standard library (MIT OR Apache-2.0) and the following crates.\n")
    for crate in json.loads(metadata)["packages"]:
        name = f"{crate['name']} v{crate['version']}"
        if name not in linked or crate["source"] is None:
            continue
        # Some crates are published without a licence file.
        print(f"{name} ({crate['license']}):", ", ".join(filter(None, [*crate["authors"], crate["repository"]])))
        for path in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
            if LICENSE_NAME.match(path.name) and path.is_file():
                crates_by_text[path.read_text("utf-8", "replace").strip()].add(name)
    for text, crates in crates_by_text.items():
        print("", RULE, *sorted(crates), RULE, text, sep="\n")


if __name__ == "__main__":
    main()
