"""Computes pi by numerical integration, with mpi4py and numpy.

usage: faasm mpirun -n 4 pi_mpi.py
"""

import numpy as np  # type: ignore[import-not-found]
from mpi4py import MPI  # type: ignore[import-not-found]

INTERVALS = 1_000_000

world = MPI.COMM_WORLD
midpoints = (np.arange(world.rank, INTERVALS, world.size) + 0.5) / INTERVALS
pi = world.reduce((4 / (1 + midpoints**2)).sum() / INTERVALS)
if world.rank == 0:
    print(f"{world.size} ranks computed pi = {pi:.10f}")
