"""Functions, state and files of a faasm cluster, with the same API inside a function and outside."""

from .errors import FaasmError

__all__ = ["FaasmError"]
