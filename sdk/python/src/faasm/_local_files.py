"""The operations of `faasm.files` inside a function, where the user's files are the root directory."""

from __future__ import annotations

import os
import stat

from ._file_info import FileInfo

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import IO

    from ._call import Bytes


class LocalFiles:
    """The same operations as `HttpFiles`."""

    def stat(self, path: str) -> FileInfo:
        status = os.lstat(path)
        kind = "directory" if stat.S_ISDIR(status.st_mode) else "link" if stat.S_ISLNK(status.st_mode) else "file"
        return FileInfo(os.path.basename(path), kind, 0 if kind == "directory" else status.st_size, status.st_mtime)

    def list(self, path: str) -> Iterator[FileInfo]:
        for name in sorted(os.listdir(path)):
            try:
                yield self.stat(os.path.join(path, name))
            except FileNotFoundError:
                # Another call has removed it.
                continue

    def mkdir(self, path: str) -> None:
        os.makedirs(path, exist_ok=True)

    def remove(self, path: str, recursive: bool) -> None:
        if self.stat(path).kind != "directory":
            os.remove(path)
        elif recursive:
            import shutil

            shutil.rmtree(path)
        else:
            os.rmdir(path)

    def rename(self, source: str, target: str) -> None:
        os.replace(source, target)

    def read(self, path: str) -> bytes:
        with open(path, "rb") as file:
            return file.read()

    def write(self, path: str, data: Bytes) -> None:
        with self.open(path, True) as file:
            file.write(data)

    def open(self, path: str, is_writing: bool) -> IO[bytes]:
        if is_writing:
            self.mkdir(os.path.dirname(path))
        return open(path, "wb" if is_writing else "rb")

    def upload(self, source: str, target: str) -> None:
        import shutil

        if os.path.isdir(source):
            shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
        else:
            self.mkdir(os.path.dirname(target))
            shutil.copyfile(source, target)

    download = upload
