"""Prints the progress line, the failures, the skips and the final count."""

from __future__ import annotations

import re
import shutil
import sys
import time
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path

from catalog import ROOT, Test
from execution import SEED, Outcome

# A log file cannot redraw a line, so it gets a new one at this interval.
LOG_INTERVAL_SECONDS = 60
# How much of a failed test's output is printed. Its log file has all of it.
MAX_LINES = 150
MAX_COLUMNS = 2000
PASSED = "passed"
CONTROL_CHARACTERS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


class Console:
    def __init__(self) -> None:
        self._started = self._shown = time.monotonic()

    def progress(self, text: str) -> None:
        now = time.monotonic()
        minutes, seconds = divmod(int(now - self._started), 60)
        line = f"[{minutes}:{seconds:02}] {text}"
        if sys.stdout.isatty():
            print(f"\x1b[K{line[: shutil.get_terminal_size().columns - 1]}", end="\r", flush=True)
        elif now - self._shown >= LOG_INTERVAL_SECONDS:
            self._shown = now
            print(line, flush=True)

    def print(self, text: str) -> None:
        erase = "\x1b[K" if sys.stdout.isatty() else ""
        print(erase + CONTROL_CHARACTERS.sub("?", text), flush=True)


@dataclass
class Report:
    console: Console
    total: int
    # A skip fails its test unless its reason contains one of these. None allows every skip.
    expected_skips: list[str] | None
    # A file with a line for each test that has passed or failed.
    journal: Path | None
    passed: int = 0
    # A description of each failure.
    failed: list[str] = field(default_factory=list)
    skipped: list[Outcome] = field(default_factory=list)
    durations: list[tuple[float, str]] = field(default_factory=list)

    def show_progress(self, oldest: Test) -> None:
        done = self.passed + len(self.failed) + len(self.skipped)
        self.console.progress(f"{done}/{self.total} tests, {len(self.failed)} failed; running {oldest}")

    def resume(self, selected: set[str]) -> set[str]:
        """Takes over the journal's results for these tests, and returns the names of those that it has.

        A failure stays a failure, because running its test again would be a retry.
        """
        if not self.journal or not self.journal.exists():
            return set()
        lines = (line.partition(": ") for line in self.journal.read_text(encoding="utf-8").splitlines())
        results = {name: result for name, _, result in lines if name in selected and result}
        self.failed += [f"{name}: {result}" for name, result in results.items() if result != PASSED]
        self.passed += list(results.values()).count(PASSED)
        self.console.print(f"Resuming: {self.journal} has the results of {len(results)} of {self.total} tests")
        return set(results)

    def add(self, outcome: Outcome) -> None:
        self.durations.append((outcome.seconds, str(outcome.test)))
        if outcome.failure:
            self._print_log(outcome)
            self.failed.append(describe(outcome))
            self._record(describe(outcome))
        elif unexpected := sorted(filter(self._is_unexpected, outcome.skips)):
            self.failed.append(f"{outcome.test}: unexpected skip: {'; '.join(unexpected)}")
        elif outcome.skips:
            self.skipped.append(outcome)
        else:
            self.passed += 1
            self._record(f"{outcome.test}: {PASSED}")

    def _record(self, line: str) -> None:
        if self.journal:
            with self.journal.open("a", encoding="utf-8") as journal:
                print(line, file=journal)

    def _is_unexpected(self, reason: str) -> bool:
        return self.expected_skips is not None and not any(text in reason for text in self.expected_skips)

    def _print_log(self, outcome: Outcome) -> None:
        self.console.print(f"\nFAILED {describe(outcome)}")
        with outcome.log.open(encoding="utf-8", errors="replace") as log:
            for line in deque((line for line in log if line.strip() and not SEED.match(line)), MAX_LINES):
                self.console.print(f"  | {line.rstrip()[:MAX_COLUMNS]}")
        # Under .ci/enter, the absolute path exists only in a mount namespace.
        path = outcome.log.relative_to(ROOT) if outcome.log.is_relative_to(ROOT) else outcome.log
        self.console.print(f"  The full output is in {path}\n")

    def _duration_lines(self) -> list[str]:
        return [f"{seconds:9.3f} {test}" for seconds, test in sorted(self.durations, reverse=True)]

    def write_durations(self, file: Path) -> None:
        file.write_text("".join(f"{line}\n" for line in self._duration_lines()), encoding="utf-8")

    def print_slowest(self, count: int) -> None:
        """Lists the slowest tests, unless those are all that have run."""
        if len(self.durations) > count:
            self.console.print("\n".join(["The slowest tests, in seconds:", *self._duration_lines()[:count]]))

    def print_summary(self) -> None:
        for reason in sorted({reason for outcome in self.skipped for reason in outcome.skips}):
            tests = sorted(f"{it.test} {it.skips[reason]}".rstrip() for it in self.skipped if reason in it.skips)
            self.console.print("\n    ".join([f"Skipped: {reason}", *tests]))
        if self.failed:
            self.console.print("\n    ".join(["Failed:", *sorted(self.failed)]))
        self.console.print(f"{self.passed} passed, {len(self.failed)} failed, {len(self.skipped)} skipped")


def describe(outcome: Outcome) -> str:
    seeds = list(dict.fromkeys(outcome.seeds))
    label = "seed" if len(seeds) == 1 else "last seeds started:"
    return f"{outcome.test}: {outcome.failure}" + (f" ({label} {', '.join(seeds)})" if seeds else "")
