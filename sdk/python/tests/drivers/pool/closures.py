"""Keeps state in closures, and in the other parts of callables."""

import functools
import os
import threading

_UNSET = object()


def setting(value):
    lock = threading.Lock()

    def get():
        with lock:
            return value

    def put(new):
        nonlocal value
        value = new

    return get, put


def accumulator(total):
    def add(amount):
        nonlocal total
        total += amount
        return total

    return add


def counted(function):
    @functools.wraps(function)
    def wrapper(*args):
        wrapper.calls += 1
        return function(*args)

    wrapper.calls = 0
    return wrapper


@counted
def remember(value=_UNSET, history=[]):  # noqa: B006
    history += [] if value is _UNSET else [value]
    return history


def singleton(cls):
    instances = {}
    return lambda: instances.setdefault(cls, cls())


@singleton
class Settings:
    depth = 1


def depth():
    return Settings().depth


class Box:
    __slots__ = ("value",)

    def swap(self, value):
        previous, self.value = getattr(self, "value", None), value
        return previous


get_rate, set_rate = setting(1)
TOTALS = {"a": accumulator(0)}
add = accumulator(int(os.environ.get("POOL_SEED", "0")))
swap = Box().swap


def describe():
    rate = get_rate()
    set_rate(-rate)
    return rate, get_rate(), TOTALS["a"](0), add(0), remember.calls, remember(), swap(None)
