"""Runs a `unittest` module of the current directory, and reports its skips to scripts/test."""

import os
import sys
import unittest
from collections import Counter


class CountingResult(unittest.TextTestResult):
    passed = 0

    def addSuccess(self, test):
        super().addSuccess(test)
        self.passed += 1


if __name__ == "__main__":
    sys.path[0] = os.getcwd()
    runner = unittest.TextTestRunner(verbosity=2, resultclass=CountingResult)
    result = unittest.main(module=None, testRunner=runner, exit=False).result
    for reason, count in Counter(reason for _, reason in result.skipped).items():
        print(f"\nskipped: {reason}\t({count} of its cases or classes; {result.passed} cases passed)")
    if not result.testsRun and not result.skipped:
        sys.exit("no test was run")
    sys.exit(not result.wasSuccessful())
