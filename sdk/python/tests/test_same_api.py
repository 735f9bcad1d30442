"""One program gives the same results on a driver and inside a function."""

from __future__ import annotations

import unittest

from support import CLIENT_FUNCTION, Cluster, needs_runtime

PROGRAM = """
    import asyncio, concurrent.futures, os, tempfile
    import faasm
    from faasm import files, state

    def attempt(operation, *args, **options):
        try:
            print(operation.__name__, operation(*args, **options))
        except Exception as error:
            print(operation.__name__, type(error).__name__)

    async def gather():
        return [done.output for done in await asyncio.gather(*(faasm.invoke_async("steps", x) for x in "ab"))]

    def main():
        faasm.init()
        print(faasm.invoke("steps", "é").output, faasm.invoke("steps", b"job", ranks=2).output)
        attempt(faasm.invoke, "missing")
        futures = [faasm.invoke_async("steps", str(number)) for number in range(20)]
        print(sorted(int(future.result().output) for future in concurrent.futures.as_completed(futures)))
        print(len(concurrent.futures.wait([faasm.invoke_async("steps") for _ in range(3)]).done))
        print(asyncio.run(gather()))

        for operation in (state.get, state.size, state.delete, state.buffer, state.exists):
            attempt(operation, "v")
        state.set("v", b"")
        print(state.get("v"), state.exists("v"), len(state.buffer("v")))
        state.append("v", "0123")
        state.append("v", "45")
        print(state.size("v"), state.get("v", offset=4, length=9), state.get("v", offset=9))
        attempt(state.write, "v", 1, b"ab")
        attempt(state.write, "v", 5, b"ab")
        attempt(state.create, "v", 1)
        attempt(state.buffer, "v", offset=5, length=2)
        print(state.update("v", lambda old: old + b"!"), state.update("new", lambda old: repr(old)))
        with state.buffer("b", create=3 * 4096, offset=8) as buffer:
            buffer[0], buffer[-1] = 1, 2
            buffer.push()
            buffer[1], buffer[2] = 3, 4
            buffer.push(2, 1)
            buffer.pull()
            print(len(buffer), bytes(buffer[:4]), state.get("b").replace(b"\\0", b""))
        for key in ("v", "new", "b"):
            state.delete(key)

        files.write("d/e/é.txt", "one\\ntwo\\n")
        with files.open("/d/e/é.txt") as text:
            print(list(text), files.list("d"), files.stat("d/e/é.txt"))
        for operation, path in [
            (files.read, "d"), (files.read, "d/no"), (files.list, "d/e/é.txt"), (files.mkdir, "d/e/é.txt"),
            (files.remove, "d"), (files.exists, "d/e/é.txt/x"),
        ]:
            attempt(operation, path)
        files.rename("d/e", "d/f")
        with tempfile.TemporaryDirectory() as local:
            files.download("d", local)
            files.upload(os.path.join(local, "f"), "d/g")
        print(files.read("d/g/é.txt"))
        files.remove("d", recursive=True)

    if __name__ == "__main__":
        main()
"""


@needs_runtime
class SameApi(unittest.TestCase):
    def test_calls_state_and_files_behave_alike(self) -> None:
        with Cluster() as cluster:
            cluster.upload_c("steps", CLIENT_FUNCTION)
            outside = cluster.python(PROGRAM).stdout
            inside = cluster.run("run", cluster.write("program/main.py", PROGRAM)).stdout
        self.maxDiff = None
        self.assertEqual(inside, outside)


if __name__ == "__main__":
    unittest.main()
