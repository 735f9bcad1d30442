"""Runs a `unittest` module of the current directory, and reports its skips to scripts/test."""

import os
import sys
import unittest

if __name__ == "__main__":
    sys.path[0] = os.getcwd()
    result = unittest.main(module=None, verbosity=2, exit=False).result
    for _, reason in result.skipped:
        print(f"\nskipped: {reason}")
    if not result.testsRun and not result.skipped:
        sys.exit("no test was run")
    sys.exit(not result.wasSuccessful())
