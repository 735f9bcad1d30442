"""Has logs that are truncated when their first record arrives."""

import logging

HANDLERS = {name: logging.FileHandler(f"{name}.log", mode="w", delay=True) for name in ("tasks", "shared")}


def log(name, text):
    HANDLERS[name].handle(logging.makeLogRecord({"msg": text}))
