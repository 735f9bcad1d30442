"""Checks, inside a function, the parts of the standard library that depend on how the runtime is built."""

import asyncio
import bz2
import ctypes
import datetime
import decimal
import hashlib
import importlib
import lzma
import os
import platform
import shutil
import socket
import sqlite3
import ssl
import subprocess
import sys
import tempfile
import time
import unittest
import zlib
import zoneinfo
from pathlib import Path

# The public modules that docs/reference/python-runtime.md lists as missing, and those of other operating systems.
MISSING = {"curses", "ensurepip", "idlelib", "readline", "tkinter", "turtle", "turtledemo"}
FOREIGN = {"msvcrt", "nt", "winreg", "winsound"}


class StandardLibrary(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_all_other_modules_can_be_imported(self) -> None:
        for name in sys.stdlib_module_names - MISSING - FOREIGN - {"antigravity", "this"}:
            if not name.startswith("_"):
                with self.subTest(name):
                    importlib.import_module(name)

    def test_accelerators_are_built_in(self) -> None:
        names = {"_asyncio", "_codecs_jp", "_datetime", "_decimal", "_elementtree", "_json", "_pickle", "_zoneinfo"}
        self.assertLessEqual(names, set(sys.builtin_module_names))
        self.assertEqual(str(decimal.Decimal(2).sqrt()), "1.414213562373095048801688724")

    def test_compression_round_trips(self) -> None:
        data = b"faasm" * 10_000
        for module in (bz2, lzma, zlib):
            self.assertEqual(module.decompress(module.compress(data)), data)

    def test_the_default_context_has_root_certificates(self) -> None:
        self.assertGreater(ssl.create_default_context().cert_store_stats()["x509_ca"], 100)

    def test_key_derivation_matches_rfc_7914(self) -> None:
        self.assertEqual(hashlib.scrypt(b"", salt=b"", n=16, r=1, p=1)[:8].hex(), "77d6576238657b20")

    def test_sqlite_locks_files_and_declines_a_shared_write_ahead_log(self) -> None:
        first, second = (sqlite3.connect(self.directory / "db", timeout=0) for _ in range(2))
        self.addCleanup(first.close)
        self.addCleanup(second.close)
        self.assertEqual(first.execute("pragma journal_mode=wal").fetchone(), ("delete",))
        first.execute("create virtual table notes using fts5(text)")
        first.execute("insert into notes values ('a')")
        self.assertRaisesRegex(sqlite3.OperationalError, "locked", second.execute, "insert into notes values ('b')")
        self.assertEqual(sorted(os.listdir(self.directory)), ["db", "db-journal"])

    def test_time_zones_have_daylight_saving_time(self) -> None:
        summer = datetime.datetime(2026, 7, 1, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin"))
        self.assertEqual(summer.strftime("%-d %Z %z"), "1 CEST +0200")
        self.assertEqual(time.strftime("%-d %Q", summer.timetuple()), "1 %Q")

    def test_asyncio_streams_work_over_a_socket_pair(self) -> None:
        async def echo() -> bytes:
            (_, writer), (reader, other) = [await asyncio.open_connection(sock=it) for it in socket.socketpair()]
            writer.write(b"line\n")
            line = await asyncio.wait_for(reader.readline(), 60)
            writer.close()
            other.close()
            return line

        self.assertEqual(asyncio.run(echo()), b"line\n")

    def test_symbolic_links_can_be_copied(self) -> None:
        (self.directory / "source").mkdir()
        (self.directory / "source/link").symlink_to("target")
        shutil.copytree(self.directory / "source", self.directory / "copy", symlinks=True)
        self.assertEqual(os.readlink(self.directory / "copy/link"), "target")

    def test_ctypes_has_data_types_but_no_libraries(self) -> None:
        buffer = ctypes.create_string_buffer(8)
        ctypes.memmove(buffer, b"\x01\x02", 2)
        self.assertEqual(ctypes.cast(buffer, ctypes.POINTER(ctypes.c_uint16))[0], 0x0201)
        self.assertRaisesRegex(OSError, "cannot load shared libraries", ctypes.CDLL, "libc.so.6")

    def test_the_platform_can_be_described(self) -> None:
        self.assertEqual(platform.libc_ver(), ("", ""))
        self.assertEqual(platform.architecture()[0], "32bit")

    def test_frozen_modules_know_their_source(self) -> None:
        self.assertEqual(os.__file__, "/opt/python/lib/python3.13/os.py")

    def test_starting_a_process_raises_os_error(self) -> None:
        self.assertRaises(OSError, subprocess.run, ["true"])
        self.assertRaises(OSError, os.fork)


if __name__ == "__main__":
    unittest.main()
