"""Generates the reference pages for the error codes, the C API and the host imports, and a table of the latter."""

import argparse
import sys
from pathlib import Path

import c_api
import error_codes
import host_imports
import lowering_table
from source import SourceError

PAGES = {
    "docs/reference/errors.md": error_codes.render,
    "docs/reference/c-api.md": c_api.render,
    "docs/reference/host-imports.md": host_imports.render,
    "src/rewrite/lowering/imports.tsv": lowering_table.render,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/reference", description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, and fail if a page is out of date")
    parser.add_argument(
        "--root", type=Path, default=Path(__file__).resolve().parents[2], metavar="DIR",
        help="the checkout to read and write (default: the one that contains this script)",
    )
    options = parser.parse_args()
    try:
        pages = {name: render(options.root) for name, render in PAGES.items()}
    except (SourceError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1

    status = 0
    for name, text in pages.items():
        path = options.root / name
        if path.exists() and path.read_text(encoding="utf-8") == text:
            continue
        if options.check:
            print(f"error: {name} is out of date; run ./scripts/reference", file=sys.stderr)
            status = 1
        else:
            path.write_text(text, encoding="utf-8")
            print(f"Wrote {name}")
    return status


if __name__ == "__main__":
    sys.exit(main())
