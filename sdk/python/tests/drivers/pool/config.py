"""Settings that the driver changes."""

import dataclasses
import os
import pathlib
import sys

HERE = pathlib.Path(__file__).parent
AT_IMPORT = (HERE / "at_import.txt").read_text()
RATE = 1
OFFSET = 0
OPTIONS = {"depth": 1}
TABLE = list(range(50_000))
OBSOLETE = True
_scale = 1
LABEL = ""


@dataclasses.dataclass(slots=True)
class Limits:
    size: int = 1


class Defaults:
    colour = "red"


def _setting(key):
    return int(os.environ.get(key, "0"))


@dataclasses.dataclass
class Job:
    seed: int = _setting("POOL_SEED")


limits = Limits()
SEED = _setting("POOL_SEED")
NEXT_SEED = SEED + 1
SCRIPT = sys.argv[0]


def set_scale(value):
    global _scale
    _scale = value


def scale():
    return _scale


def set_label(text):
    global LABEL
    LABEL = text
