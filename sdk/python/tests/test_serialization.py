"""Serialization of tasks between Python versions, with native interpreters in place of the cluster."""

import shutil
import subprocess
import sys
import unittest

from support import COMMAND_TIMEOUT, RUNTIME, SDK

DRIVER = SDK / "tests/drivers/serialization.py"


def python_3_13():
    """Returns an interpreter of the cluster's version, or else this one."""
    for python in filter(None, map(shutil.which, [str(RUNTIME / "native/bin/python3.13"), "python3.13"])):
        if subprocess.run([python, "-c", ""], capture_output=True, check=False).returncode == 0:
            return python
    return sys.executable


class Serialization(unittest.TestCase):
    def test_functions_classes_and_exceptions_cross_versions(self):
        command = [sys.executable, DRIVER, python_3_13()]
        done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)


if __name__ == "__main__":
    unittest.main()
