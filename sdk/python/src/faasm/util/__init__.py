"""Utilities for actors and joblib, with the names and the behaviour of those in `ray.util`."""

from .._actors.classes import list_named_actors
from . import queue
from .actor_pool import ActorPool

__all__ = ["ActorPool", "list_named_actors", "queue"]
