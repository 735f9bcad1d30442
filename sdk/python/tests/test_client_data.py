"""State and files from outside a function."""

from __future__ import annotations

import concurrent.futures
import contextlib
import errno
import importlib.util
import io
import itertools
import os
import tarfile
import time
import unittest
from unittest import mock

from support import Cluster

import faasm
from faasm import errors, files, state
from faasm._driver import connect
from faasm._http.blocking import Download
from faasm._tasks.session.sessions import Session

cluster = Cluster()
setUpModule, tearDownModule = cluster.start, cluster.stop


class State(unittest.TestCase):
    def test_a_value_is_set_read_and_deleted_under_any_key(self) -> None:
        for key in ("plain", "a/../b//c?d#e %41+é", "..", "/"):
            with self.subTest(key=key):
                state.set(key, key)
                self.assertEqual(state.get(key), key.encode())
                self.assertIn(key, state.keys(key))
                state.delete(key)
                self.assertFalse(state.exists(key))

    def test_a_missing_value_raises_unless_there_is_a_default(self) -> None:
        for operation in (state.get, state.size, state.delete, state.buffer):
            self.assertRaises(errors.NotFoundError, operation, "missing")
        self.assertIsNone(state.get("missing", None))
        state.delete("missing", missing_ok=True)

    def test_ranges_are_clipped_like_slices(self) -> None:
        for value in (b"", b"0123"):
            state.set("range", value)
            self.assertEqual(state.size("range"), len(value))
            for offset in (0, 1, 4, 9):
                for length in (None, 0, 2, 9):
                    self.assertEqual(state.get("range", offset=offset, length=length), value[offset:][:length])

    def test_a_write_stays_within_the_value(self) -> None:
        state.create("zeros", 4)
        self.assertRaises(errors.AlreadyExistsError, state.create, "zeros", 9)
        state.write("zeros", 1, b"ab")
        self.assertRaises(ValueError, state.write, "zeros", 3, b"ab")
        self.assertEqual(state.get("zeros"), b"\0ab\0")

    def test_concurrent_appends_and_updates_are_not_lost(self) -> None:
        def work(_: int) -> None:
            state.append("appended", b"ab")
            state.update("counter", lambda old: str(int(old or 0) + 1))

        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(20)))
        self.assertEqual((state.get("appended"), state.get("counter")), (b"ab" * 20, b"20"))
        self.assertRaises(errors.TooLargeError, state.append, "appended", bytes(9 << 20))

    def test_a_push_keeps_what_others_wrote_to_other_chunks(self) -> None:
        with state.buffer("chunks", create=4 * 4096, offset=100) as mine:
            mine[0], mine[-1] = 1, 2
            state.write("chunks", 4096, b"other")
            mine.push()
            self.assertEqual(state.get("chunks").replace(b"\0", b""), b"\1other\2")
            mine[1], mine[2] = 3, 4
            mine.push(2, 1)
            mine.pull()
            self.assertEqual(bytes(mine).replace(b"\0", b""), b"\1\4other\2")
            self.assertRaises(ValueError, mine.push, len(mine), 1)
        self.assertRaises(ValueError, mine.pull)

    @unittest.skipUnless(importlib.util.find_spec("numpy"), "numpy is not installed")
    def test_an_array_shares_the_memory_of_its_buffer(self) -> None:
        weights = state.buffer("weights", create=48)
        weights.array("float64", (2, 3))[1, 2] = 1.5
        weights.push()
        state.set("transposed", weights.array(shape=(2, 3)).T)
        self.assertEqual(memoryview(state.get("weights")).cast("d")[5], 1.5)
        self.assertEqual(state.size("transposed"), 48)

    def test_a_lock_names_the_alternative(self) -> None:
        with self.assertRaisesRegex(errors.NotSupportedError, "state.update"), faasm.lock("key"):
            pass

    def test_invalid_arguments_are_rejected(self) -> None:
        for key in ("", "\0", "é" * 257):
            self.assertRaises(ValueError, state.get, key)
        self.assertRaises(ValueError, state.get, "key", offset=-1)
        self.assertRaises(TypeError, state.set, "key", 5)


class Files(unittest.TestCase):
    def test_files_are_written_listed_renamed_and_removed(self) -> None:
        files.write("one/b é?%41+.txt", "text")
        files.mkdir("/one/a/deep")
        files.mkdir("/one/a")
        listed = files.list("one")
        entries = [(entry.name, entry.kind, entry.size) for entry in listed]
        self.assertEqual(entries, [("a", "directory", 0), ("b é?%41+.txt", "file", 4)])
        self.assertAlmostEqual(listed[1].modified, time.time(), delta=600)
        self.assertIn("one", [entry.name for entry in files.list()])
        files.rename("one/b é?%41+.txt", "one/c &d")
        self.assertEqual(files.read("one/c &d"), b"text")
        files.remove("one", recursive=True)
        self.assertFalse(files.exists("one"))

    def test_errors_are_those_of_the_os_module(self) -> None:
        files.write("two/file", b"")
        self.assertRaises(FileNotFoundError, files.read, "two/missing")
        self.assertRaises(FileNotFoundError, files.open, "two/missing")
        self.assertRaises(IsADirectoryError, files.read, "two")
        self.assertRaises(IsADirectoryError, files.open, "two")
        self.assertRaises(IsADirectoryError, files.write, "two", b"")
        self.assertRaises(NotADirectoryError, files.list, "two/file")
        self.assertRaises(FileExistsError, files.mkdir, "two/file")
        self.assertFalse(files.exists("two/file/below"))
        with self.assertRaises(OSError) as caught:
            files.remove("two")
        self.assertEqual(caught.exception.errno, errno.ENOTEMPTY)

    def test_an_open_file_can_be_read_by_lines_and_at_offsets(self) -> None:
        with files.open("lines", "w") as text:
            text.write("é\nsecond\n")
        with files.open("lines") as text:
            self.assertEqual(list(text), ["é\n", "second\n"])
        data = os.urandom(3 << 20)
        files.write("random", data)
        with files.open("random", "rb") as binary:
            binary.seek(-5, os.SEEK_END)
            self.assertEqual(binary.read(), data[-5:])
            binary.seek(1)
            self.assertTrue(binary.read() == data[1:])
            files.write("random", b"replaced")
            binary.seek(0)
            self.assertRaisesRegex(OSError, "changed", binary.read)

    def test_a_directory_makes_the_round_trip(self) -> None:
        source = cluster.write("source/sub dir/é.txt", "content").parents[1]
        (source / "link").symlink_to("sub dir/é.txt")
        (source / "empty").mkdir()
        files.upload(source, "up/tree")
        files.upload(source / "link", "up/tree/single")
        self.assertEqual(files.stat("up/tree/link").kind, "link")
        self.assertRaises(NotADirectoryError, files.list, "up/tree/link")
        copy = cluster.directory / "new/copy"
        files.download("up/tree", copy)
        files.download("up/tree/link", copy / "again")
        self.assertEqual(sorted(os.listdir(copy)), ["again", "empty", "link", "single", "sub dir"])
        self.assertEqual({(copy / name).read_text() for name in ("again", "link", "single")}, {"content"})
        self.assertTrue((copy / "link").is_symlink())
        (copy / "link").unlink()
        (copy / "link").mkdir()
        self.assertRaises(IsADirectoryError, files.download, "up/tree", copy)

    def check_repeated_downloads(self, tree: str) -> None:
        source = cluster.write(f"{tree}/sub/file", "new").parents[1]
        outside, copy = cluster.write(f"{tree}-outside/file", "old"), cluster.directory / f"{tree}-copy"
        (source / "empty").mkdir()
        (source / "link").symlink_to("sub/file")
        (source / "sub/outward").symlink_to(f"../../{tree}-outside/file")
        files.upload(source, tree)
        for _ in range(2):
            files.download(tree, copy)
            self.assertEqual([(copy / name).read_text() for name in ("link", "sub/outward")], ["new", "old"])
        (copy / "empty").rmdir()
        (copy / "empty").write_text("local")
        self.assertRaises(FileExistsError, files.download, tree, copy)
        (copy / "empty").unlink()
        files.remove(f"{tree}/link")
        files.write(f"{tree}/link", b"a file")
        # Without the filters, the link is not replaced.
        with contextlib.suppress(tarfile.TarError):
            files.download(tree, copy)
            self.assertEqual((copy / "link").read_text(), "a file")
        self.assertEqual((copy / "sub/file").read_text(), "new")
        files.remove(f"{tree}/link")
        for name, destination in (("sub/file", outside), ("sub", outside.parent)):
            (copy / name).rename(copy / f"{name}.moved")
            (copy / name).symlink_to(destination)
            self.assertRaisesRegex(tarfile.TarError, "outside", files.download, tree, copy)
        self.assertEqual((os.listdir(outside.parent), outside.read_text()), (["file"], "old"))

    def test_a_download_can_be_repeated_and_stays_in_its_target(self) -> None:
        self.check_repeated_downloads("filtered")

    def test_the_same_holds_without_extraction_filters(self) -> None:
        with mock.patch.dict(vars(tarfile)):
            vars(tarfile).pop("tar_filter", None)
            self.check_repeated_downloads("unfiltered")


class Accidents(unittest.TestCase):
    def test_an_interrupted_download_of_a_directory_leaves_the_old_files(self) -> None:
        files.write("interrupted/file", bytes(1 << 20))
        local = cluster.write("interrupted/file", "old")
        read, reads = Download.read, itertools.count()

        def read_and_fail(download: Download, size: int | None = None) -> bytes:
            if size and next(reads) > 10:
                raise errors.NodeLostError("injected")
            return read(download, size)

        with mock.patch.object(Download, "read", read_and_fail):
            self.assertRaises(errors.NodeLostError, files.download, "interrupted", local.parent)
        self.assertEqual((os.listdir(local.parent), local.read_bytes()[:10]), (["file"], b"old"))

    def test_a_file_is_not_uploaded_after_a_failed_write(self) -> None:
        files.write("spooled", "old")
        spool = io.BytesIO()
        with mock.patch("tempfile.TemporaryFile", return_value=spool):
            file = files.open("spooled", "wb")
        with mock.patch.object(spool, "write", side_effect=OSError(errno.ENOSPC, "injected")):
            self.assertRaises(OSError, file.write, bytes(1 << 20))
        self.assertRaises(OSError, file.close)
        self.assertEqual(files.read("spooled"), b"old")

    def test_a_wrong_clock_does_not_end_the_session_of_another_driver(self) -> None:
        backend, clock, year = connect(), time.time, 365 * 86400
        for own_offset, other_offset in ((year, 0), (0, -year)):
            with mock.patch("time.time", lambda offset=other_offset: clock() + offset):
                key = Session(backend).store.prefix + "value"
            state.set(key, b"")
            with mock.patch("time.time", lambda offset=own_offset: clock() + offset):
                Session(backend).collect()
            self.assertIn(key, state.keys(key))

    def test_a_lease_is_renewed_after_the_clock_has_stepped_back(self) -> None:
        key = Session(connect()).store.prefix + "lease"
        lease, clock = state.get(key), time.time
        time.sleep(1)
        deadline = time.monotonic() + 30
        with mock.patch("time.time", lambda: clock() - 86400):
            while state.get(key) == lease:
                self.assertLess(time.monotonic(), deadline, "the lease was not renewed")
                time.sleep(0.1)


if __name__ == "__main__":
    unittest.main()
