"""Uses the common parts of mpi4py. Rank 0 prints what every rank has observed."""

import array
from collections.abc import Iterator
from typing import Any

import numpy as np
from mpi4py import MPI
from mpi4py.util import dtlib, pkl5

Results = Iterator[tuple[str, Any]]
world = MPI.COMM_WORLD
rank, size = world.rank, world.size
left, right = (rank - 1) % size, (rank + 1) % size


def objects() -> Results:
    """Pickled objects."""
    yield "sendrecv", world.sendrecv({"from": rank}, right, source=left)
    request = world.isend([rank] * 100_000, right, tag=7)
    status = MPI.Status()
    yield "recv", (sum(world.recv(tag=7, status=status)), status.source, status.tag)
    request.wait()
    yield "waitall", MPI.Request.waitall([world.irecv(source=left), world.issend(f"from {rank}", right)])
    yield "bcast", world.bcast(np.arange(3) if rank == 1 else None, root=1)
    yield "scatter", world.scatter([i * i for i in range(size)] if rank == 0 else None)
    yield "gather", (world.gather(rank, root=size - 1), world.allgather(-rank))
    yield "alltoall", world.alltoall([(rank, i) for i in range(size)])
    yield "reduce", (world.reduce([rank]), world.allreduce((rank % 2, rank), MPI.MAXLOC))
    yield "scan", (world.scan(rank), world.exscan(rank))
    yield "pkl5", pkl5.Intracomm(world).bcast(np.arange(100_000) + rank).sum()


def buffers() -> Results:
    """Arrays, with implicit and explicit datatypes."""
    for dtype in ("int8", "int32", int, "uint64", "float32", float, complex):
        total = np.empty(3, dtype)
        world.Allreduce(np.arange(3, dtype=dtype) + rank, total)
        yield "Allreduce", total
    large = np.full(2, 2**31 + rank)
    world.Allreduce(MPI.IN_PLACE, [large, 2, MPI.LONG])
    yield "MPI.LONG", large
    longs = array.array("l", [rank, -rank])
    world.Allreduce(MPI.IN_PLACE, [longs, MPI.LONG])
    yield "array", longs
    received = np.empty(300_000)
    MPI.Request.Waitall([world.Irecv(received, left), world.Isend(np.full(300_000, rank + 0.5), right)])
    yield "Isend", received.sum()
    counts = np.arange(size) + 1
    mine, whole = np.empty(rank + 1), np.empty(counts.sum())
    world.Scatterv([np.arange(counts.sum(), dtype=float), counts, counts.cumsum() - counts, MPI.DOUBLE], mine)
    world.Allgatherv(mine * 2, [whole, counts])
    yield "Scatterv", (mine, whole)
    exchanged = np.empty(size, "i")
    world.Ialltoall(np.arange(size, dtype="i") * rank, exchanged).Wait()
    yield "Ialltoall", exchanged
    requests = [world.Recv_init(exchanged, left), world.Send_init(np.full(size, rank, "i"), right)]
    MPI.Prequest.Startall(requests)
    MPI.Prequest.Waitall(requests)
    yield "persistent", exchanged


def wide_integers() -> Results:
    """Counts, indices and MPI.LONG have 64 bits."""
    counts = np.bincount([0, rank, 5])
    for dtype in (int, np.intp, "l"):
        received = np.zeros(6, dtype)
        world.Sendrecv(counts, right, recvbuf=received, source=left)
        yield "counts", received
        world.Allreduce([counts.argsort(stable=True), MPI.LONG], received)
        yield "indices", received
    world.Sendrecv([counts, 6, MPI.AINT], right, recvbuf=[received, 6, MPI.AINT], source=left)
    yield "MPI.AINT", received
    column = MPI.LONG.Create_vector(2, 1, 3).Commit()
    wide = counts << 40
    world.Bcast([wide, 1, column], root=3)
    yield "derived from MPI.LONG", (wide, MPI.LONG.size, dtlib.to_numpy_dtype(MPI.UNSIGNED_LONG))
    narrow = np.zeros(6, np.int32)
    world.Allreduce([counts.astype("i"), MPI.INT], narrow)
    yield "MPI.INT", narrow
    wide = counts << 40
    world.Bcast([wide, 1, MPI.AINT.Create_vector(2, 1, 3).Commit()], root=3)
    yield "derived from MPI.AINT", (wide, MPI.AINT.size, dtlib.to_numpy_dtype(MPI.AINT))
    for operation in (MPI.MINLOC, MPI.MAXLOC):
        pairs = np.array([(2**60 + rank % 3, rank), (-rank << 40, rank)], np.dtype("l,i", align=True))
        world.Allreduce(MPI.IN_PLACE, [pairs, MPI.LONG_INT], operation)
        yield "MPI.LONG_INT", (pairs.tolist(), MPI.LONG_INT.size, MPI.LONG_INT.extent)


def datatypes() -> Results:
    """Derived datatypes and a user's operation."""
    column = MPI.DOUBLE.Create_vector(3, 1, 3).Commit()
    matrix = np.full((3, 3), float(rank))
    world.Bcast([matrix, 1, column], root=1)
    column.Free()
    yield "vector", matrix.ravel()
    records = np.array([(rank, rank / 2)], np.dtype([("id", "i4"), ("mass", "f8")], align=True))
    world.Sendrecv_replace([records, dtlib.from_numpy_dtype(records.dtype).Commit()], right, source=left)
    yield "struct", records.tolist()

    def hypot(source: Any, target: Any, _: MPI.Datatype) -> None:
        np.hypot(np.frombuffer(source), np.frombuffer(target), out=np.frombuffer(target))

    norm = np.array([float(rank)])
    world.Allreduce(MPI.IN_PLACE, norm, MPI.Op.Create(hypot, commute=True))
    yield "operation", norm.round(9)


def communicators() -> Results:
    """Communicators, topologies and errors."""
    half = world.Split(rank % 2, -rank)
    yield "Split", (half.rank, half.size, half.allreduce(rank))
    half.Free()
    subset = world.Create(world.group.Excl([0]))
    yield "Create", subset != MPI.COMM_NULL and subset.allgather(rank)
    grid = world.Dup().Create_cart(MPI.Compute_dims(size, 2), periods=[True, False])
    yield "Cartcomm", (grid.coords, grid.neighbor_allgather(rank))
    yield "attribute", world.Get_attr(MPI.TAG_UB) >= 32767
    try:
        world.send(None, size)
    except MPI.Exception as error:
        yield "error", error.Get_error_class() == MPI.ERR_RANK


for part in (objects, buffers, wide_integers, datatypes, communicators):
    for name, value in part():
        lines = world.gather(f"{name} on rank {rank}: {value!r}")
        if lines:
            print(*lines, sep="\n")
        world.Barrier()
