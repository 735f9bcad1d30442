"""mpi4py programs under `faasm mpirun`, compared with native mpi4py under Open MPI."""

from __future__ import annotations

import functools
import os
import re
import shutil
import subprocess
import time
import unittest
from pathlib import Path

import native
from support import BINARY, COMMAND_TIMEOUT, Cluster, eventually, needs_numpy

PROGRAM = Path(__file__).parent / "scientific/messages.py"
OPEN_MPI = shutil.which("mpirun.openmpi")

cluster = Cluster(nodes=3)
setUpModule, tearDownModule = cluster.start, cluster.stop


@functools.cache
def native_output() -> str:
    """Returns what the program prints on four native ranks."""
    variables = native.environment(native.NUMPY)
    variables["PYTHONPATH"] += os.pathsep + native.environment(native.MPI4PY)["PYTHONPATH"]
    variables["MPI4PY_MPIABI"] = "openmpi"
    options = ["--allow-run-as-root", "--oversubscribe", "--mca", "btl", "self,vader", "-n", "4"]
    return native.output([str(OPEN_MPI), *options, native.PYTHON, PROGRAM], variables)


@needs_numpy
@unittest.skipUnless(OPEN_MPI, "Open MPI is not installed")
class Comparison(unittest.TestCase):
    def setUp(self) -> None:
        self.program = cluster.write("messages.py", PROGRAM.read_text())

    def test_ranks_on_one_node_observe_what_native_ranks_do(self) -> None:
        done = cluster.run("mpirun", "-n", "4", "--hosts", "n1", "--oversubscribe", self.program)
        self.assertEqual(done.stdout, native_output())

    def test_ranks_on_three_nodes_observe_what_native_ranks_do(self) -> None:
        done = cluster.run("mpirun", "-n", "4", "--map-by", "node", "--hosts", "n1,n2,n3", "python", self.program)
        self.assertEqual(done.stdout, native_output())


@needs_numpy
class Jobs(unittest.TestCase):
    def test_an_uncaught_exception_in_one_rank_aborts_the_job(self) -> None:
        script = cluster.write("failing.py", """
            from mpi4py import MPI
            if MPI.COMM_WORLD.rank == 1:
                raise KeyError("lost")
            MPI.COMM_WORLD.Barrier()
        """)
        done = cluster.run("mpirun", "-n", "2", "--hosts", "n1", script, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn("KeyError: 'lost'", done.stdout)

    def test_long_int_describes_packed_records_and_int32_arrays(self) -> None:
        script = cluster.write("pairs.py", """
            import numpy as np
            from mpi4py import MPI
            rank = MPI.COMM_WORLD.rank
            for dtype in ("l,i", "i"):
                pairs = np.array([(5 + rank, rank), (-rank, rank)], dtype)
                MPI.COMM_WORLD.Allreduce(MPI.IN_PLACE, [pairs, MPI.LONG_INT], MPI.MAXLOC)
                if rank == 0:
                    print(pairs.tolist())
        """)
        done = cluster.run("mpirun", "-n", "2", "--hosts", "n1", script)
        self.assertEqual(done.stdout, "[(6, 1), (0, 0)]\n[[6, 1], [0, 0]]\n")

    def test_ranks_have_arguments_input_files_and_their_own_random_numbers(self) -> None:
        cluster.write("ranks.py", """
            import sys
            import numpy as np
            import numpy.random
            from mpi4py import MPI
            draws = MPI.COMM_WORLD.gather(np.random.random())
            if draws:
                print(sys.argv[1:], input(), np.loadtxt("numbers.txt").sum(), len(set(draws)))
        """)
        cluster.write("numbers.txt", "1 2 3")
        command = ["mpirun", "-n", "2", "--hosts", "n1", "--file", "numbers.txt", "ranks.py", "--size", "5"]
        self.assertEqual(cluster.run(*command, input="typed\n").stdout, "['--size', '5'] typed 6.0 2\n")

    def test_a_program_can_initialise_and_finalise_explicitly(self) -> None:
        script = cluster.write("explicit.py", """
            import mpi4py
            mpi4py.rc.initialize = False
            from mpi4py import MPI
            assert not MPI.Is_initialized()
            MPI.Init()
            print(MPI.COMM_WORLD.allreduce(1))
            MPI.Finalize()
        """)
        self.assertEqual(cluster.run("mpirun", "-n", "2", "--hosts", "n1", script).stdout, "2\n2\n")

    def test_an_executor_gets_the_interpreter_with_threads(self) -> None:
        script = cluster.write("pool.py", """
            from mpi4py.futures import MPICommExecutor
            with MPICommExecutor() as executor:
                if executor is not None:
                    print(list(executor.map(abs, [-2, 1, -3])))
        """)
        self.assertEqual(cluster.run("mpirun", "-n", "3", "--hosts", "n1", script).stdout, "[2, 1, 3]\n")

    def test_a_suspended_job_continues_with_its_variables(self) -> None:
        script = cluster.write("resumed.py", """
            import os, time
            from faasm import state
            from mpi4py import MPI
            def steps(token):
                state.append("tokens", token)
                while not MPI.COMM_WORLD.bcast(state.exists("stop")):
                    yield time.sleep(0.01)
                state.append("tokens", token)
            list(steps(MPI.COMM_WORLD.bcast(os.urandom(4).hex().encode())))
        """)
        command = [BINARY, "mpirun", "-n", "2", "--hosts", "n1", "--checkpoint", "--timeout", "15m", script]
        messages = cluster.directory / "messages.txt"
        with messages.open("w") as file:
            client = subprocess.Popen(command, cwd=cluster.directory, stdin=subprocess.DEVNULL, stderr=file)
        self.addCleanup(client.kill)

        def tokens() -> str:
            return cluster.run("state", "get", "admin/tokens", check=False).stdout

        eventually(lambda: time.sleep(1) or tokens(), "the node compiles the interpreter and starts the ranks", 600)
        (call,) = re.findall(r"submitted job (\w+)", messages.read_text())
        cluster.run("suspend", call)
        cluster.run("state", "put", "admin/stop", script)
        cluster.run("resume", call, "--detach")
        self.assertEqual(client.wait(COMMAND_TIMEOUT), 0, messages.read_text())
        self.assertEqual(tokens(), 4 * tokens()[:8])
