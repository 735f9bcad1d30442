"""The modules of CPython's test suite that are quick and depend most on the runtime. `cpython_suite.py` runs all."""

import unittest

from cpython_suite import Suite
from support import Cluster, needs_runtime

MODULES = ["ctypes", "exceptions", "fcntl", "hashlib", "mmap", "os", "shutil", "signal", "sqlite3", "ssl", "time"]


@needs_runtime
class CPython(unittest.TestCase):
    def test_only_the_expected_tests_fail(self) -> None:
        with Cluster() as cluster:
            suite = Suite(cluster)
            for name in MODULES:
                with self.subTest(name):
                    outcome = suite.run(f"test_{name}")
                    self.assertFalse(outcome.unexpected, "\n".join(outcome.unexpected.values()))
                    self.assertGreater(outcome.passed, 0)
