"""Counts the words in a directory of text files, with one task for each file.

usage: python wordcount.py DIRECTORY
"""

import sys
import uuid
from collections import Counter
from pathlib import Path

import faasm


@faasm.function(memory="256MiB", retries=2)
def count(path: str) -> Counter[str]:
    """Counts the words of a file in the cluster, where the user's files are ordinary files."""
    words: Counter[str] = Counter()
    with open(path, encoding="utf-8", errors="replace") as file:
        for line in file:
            words.update(line.lower().split())
    return words


def count_directory(directory: Path) -> Counter[str]:
    """Uploads the files of a local directory, counts their words in parallel, and deletes the copies."""
    remote = f"/wordcount-{uuid.uuid4().hex}"
    paths = []
    faasm.files.mkdir(remote)
    try:
        for file in filter(Path.is_file, directory.rglob("*")):
            paths.append(f"{remote}/{file.relative_to(directory)}")
            faasm.files.write(paths[-1], file.read_bytes())
        total: Counter[str] = Counter()
        for words in count.map(paths):
            total.update(words)
        return total
    finally:
        faasm.files.remove(remote, recursive=True)


if __name__ == "__main__":
    if len(sys.argv) != 2 or not Path(sys.argv[1]).is_dir():
        sys.exit(__doc__)
    faasm.init()
    counts = count_directory(Path(sys.argv[1]))
    for word, number in counts.most_common(10):
        print(f"{number:10}  {word}")
    print(f"{counts.total()} words, {len(counts)} distinct")
