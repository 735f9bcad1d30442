"""Source files, and errors that point into them."""

import re
from dataclasses import dataclass
from pathlib import Path


class SourceError(Exception):
    """An item is undocumented, or has a form that the generator does not understand."""


@dataclass(frozen=True)
class Source:
    # The path relative to the repository.
    name: str
    text: str

    @staticmethod
    def read(root: Path, name: str) -> "Source":
        return Source(name, (root / name).read_text(encoding="utf-8"))

    def error(self, offset: int, problem: str) -> SourceError:
        line = self.text.count("\n", 0, offset) + 1
        return SourceError(f"{self.name}:{line}: {problem}")

    def require(self, pattern: str, what: str) -> re.Match[str]:
        """Returns the first match of `pattern`, in which a dot also matches a newline."""
        found = re.search(pattern, self.text, re.DOTALL | re.MULTILINE)
        if not found:
            raise SourceError(f"{self.name}: cannot find {what}")
        return found
