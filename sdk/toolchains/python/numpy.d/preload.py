"""Puts the submodules that numpy imports on first use into a snapshot. Installed as `numpy._distributor_init_local`.

Otherwise every call that uses `np.random`, `np.fft` or `np.unique` would import them again.
"""

import importlib

import _faasm  # type: ignore[import-not-found]


def _import_submodules() -> None:
    for name in ("fft", "ma", "random", "rec"):
        importlib.import_module(f"numpy.{name}")


if _faasm.is_taking_snapshot():
    _faasm.snapshot_hooks.append(_import_submodules)
