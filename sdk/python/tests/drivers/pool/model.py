"""Reads the settings in several ways."""

import config
from config import OFFSET, limits

import faasm  # noqa: F401 - The package is first imported in the middle of this module.

DOUBLE_OFFSET = 2 * OFFSET
WIDTH = int("3")


def describe(options=config.OPTIONS):
    return config.RATE, options["depth"], limits.size, config.Defaults.colour, config.scale(), config.TABLE[5], WIDTH


def offsets(default=config.OFFSET):
    return OFFSET, DOUBLE_OFFSET, default


def step():
    return 1


def two_steps():
    return 2 * step()


def version():
    return "as loaded"
