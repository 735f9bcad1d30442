"""Tests of what runs inside a Python function. They share one node, which compiles the interpreter once."""

import unittest

from functions.django_projects import *
from functions.handlers import *
from functions.oracles import *
from functions.project import cluster
from functions.scripts import *
from functions.web import *
from support import RUNTIME

# unittest runs the `setUpModule` of a class's own module.
for case in [it for it in globals().values() if isinstance(it, type)]:
    case.__module__ = __name__
del case


def setUpModule() -> None:
    if (RUNTIME / "python.wasm").exists():
        cluster.start()
        unittest.addModuleCleanup(cluster.stop)


if __name__ == "__main__":
    unittest.main()
