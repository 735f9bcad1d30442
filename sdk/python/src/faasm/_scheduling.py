"""The scheduling options of a call, and the parsing of their amounts."""

from __future__ import annotations

from .errors import InvalidArgumentError, NotSupportedError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The limits of a node.
_MAX_CPUS = 4096
_MAX_BYTES = 1 << 62
_MAX_AMOUNT = 1e12
# All are powers of 1,024, as on the command line.
_SIZE_PREFIXES = ("", "k ki kilo kibi", "m mi mega mebi", "g gi giga gibi", "t ti tera tebi", "p pi peta pebi")


class Scheduling:
    """What a call asks of the scheduler. An instance is immutable by convention.

    Attributes:
        cpus_millis: The cores to reserve, in thousandths.
        reserve_memory: The bytes to reserve.
        is_required: Whether the call fails on a cluster without reservations, instead of running without them.
        may_lower_cpus: Whether it gets the cores of the largest node if it asks for more, instead of failing.
        memory_estimate: The bytes that the first calls of the batch are expected to use.
        near: The key of a value, or the reference of an object.
        batch: The label of the call's batch.
    """

    def __init__(self, cpus_millis: int | None, reserve_memory: int | None, is_required: bool) -> None:
        self.cpus_millis = cpus_millis
        self.reserve_memory = reserve_memory
        self.is_required = is_required
        self.may_lower_cpus = False
        self.memory_estimate: int | None = None
        self.near: str | bytes | None = None
        self.batch: str | None = None

    def placed(self, batch: str, near: str | bytes | None) -> Scheduling:
        """Returns the same amounts with other hints."""
        copy = Scheduling(self.cpus_millis, self.reserve_memory, self.is_required)
        copy.memory_estimate, copy.batch, copy.near = self.memory_estimate, batch, near
        copy.may_lower_cpus = self.may_lower_cpus
        return copy

    def exceeds(self, node_cores: int) -> bool:
        """Tells whether its cores have to be lowered for the largest node. 0 stands for an unknown size."""
        return self.may_lower_cpus and 0 < node_cores * 1000 < (self.cpus_millis or 0)

    def warn_about_lowering(self, node_cores: int) -> None:
        """Reports that a task gets fewer cores than it has asked for."""
        import warnings

        message = f"num_cpus={(self.cpus_millis or 0) / 1000:g} exceeds the cores of every node; reserving {node_cores}"
        warnings.warn(message, RuntimeWarning, stacklevel=1)

    def check_optional(self) -> None:
        """Raises unless the call may run without these options."""
        if self.is_required:
            raise NotSupportedError(
                "cpus= and reserve_memory= need release 0.4 on all nodes; "
                "upgrade them, and run `faasm upgrade finalize`"
            )


def parse_cpus(name: str, value: object) -> int | None:
    """Converts a number of cores to thousandths. It rounds down, so that three thirds fit on one core."""
    if value is None:
        return None
    cores = float(value) if hasattr(value, "__float__") else -1.0
    if name == "num_cpus" and cores > _MAX_CPUS:
        cores = _MAX_CPUS
    if not 0 <= cores <= _MAX_CPUS:
        raise InvalidArgumentError(f"{name}= must be a number of cores from 0 to {_MAX_CPUS}, not {value!r}")
    return max(1, int(round(cores * 1000, 6))) if cores else 0


def parse_size(name: str, value: object) -> int | None:
    """Converts a number of bytes, or text such as "1.5GiB"."""
    if value is None:
        return None
    size = float(value) if hasattr(value, "__float__") else -1.0
    if isinstance(value, str):
        text = value.strip().lower().replace("_", "")
        unit = text.lstrip("0123456789.")
        number = text.removesuffix(unit)
        prefix = unit.strip().removesuffix("bytes").removesuffix("byte").removesuffix("b")
        for power, names in enumerate(_SIZE_PREFIXES):
            if prefix in names.split(" ") and number.replace(".", "", 1).isdigit():
                size = float(number) * 1024**power
    if not 0 <= size <= _MAX_BYTES:
        raise InvalidArgumentError(f'{name}= must be a size such as "256MiB", not {value!r}')
    return int(size)


def parse_amounts(given: Any) -> dict[str, int]:
    """Converts the value of `resources=` to thousandths."""
    if given is None:
        return {}
    if not hasattr(given, "items"):
        raise InvalidArgumentError(f'resources= must map names to amounts, such as {{"db": 1}}, not {given!r}')
    amounts = {}
    for name, value in given.items():
        amount = float(value) if hasattr(value, "__float__") else -1.0
        if not isinstance(name, str) or not name or not 0 <= amount <= _MAX_AMOUNT:
            raise InvalidArgumentError(f"resources= must map names to amounts of at least 0, not {name!r} to {value!r}")
        amounts[name] = max(1, int(round(amount * 1000, 6))) if amount else 0
    return amounts


def parse_near(value: object) -> str | bytes | None:
    """Converts a state key or a future. A future that has no object is no hint."""
    if value is None or (isinstance(value, str) and value):
        return value
    from ._tasks import values

    return values.object_of(value)
