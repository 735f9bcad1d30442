"""Settings that the driver changes."""

import dataclasses
import pathlib

HERE = pathlib.Path(__file__).parent
AT_IMPORT = (HERE / "at_import.txt").read_text()
RATE = 1
OFFSET = 0
OPTIONS = {"depth": 1}
TABLE = list(range(50_000))
OBSOLETE = True
_scale = 1


@dataclasses.dataclass(slots=True)
class Limits:
    size: int = 1


class Defaults:
    colour = "red"


limits = Limits()


def set_scale(value):
    global _scale
    _scale = value


def scale():
    return _scale
