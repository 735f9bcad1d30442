"""Errors and warnings for the user."""

import sys


class BuildError(Exception):
    """A problem that the user can fix. The message names the cause and the remedy."""


def note(text: str) -> None:
    """Prints a message on stderr. It may quote file names, which must not control the terminal."""
    print("faasm:", "".join(c if c.isprintable() else " " for c in text), file=sys.stderr, flush=True)


def warn(text: str) -> None:
    """Reports a problem that does not stop the build."""
    note(f"warning: {text}")


def format_size(size: int) -> str:
    """Formats a number of bytes in MiB."""
    return f"{size / 2**20:.1f}MiB"
