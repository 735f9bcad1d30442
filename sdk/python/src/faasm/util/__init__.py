"""Utilities for actors, with the names and the behaviour of those in `ray.util`."""

from . import queue
from .actor_pool import ActorPool

__all__ = ["ActorPool", "queue"]
