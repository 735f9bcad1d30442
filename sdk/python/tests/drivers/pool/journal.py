"""Rotates a log during its import, and keeps the new one open."""

import logging
import os

if os.path.exists("journal.log"):
    os.rename("journal.log", "journal.old")
logging.basicConfig(filename="journal.log", filemode="w", format="%(message)s")


def log(text):
    logging.getLogger(__name__).warning(text)


log("import")
