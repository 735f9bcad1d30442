"""Crosses OpenMP's constructs with clauses, variables and loops.

Every construct runs each iteration of a loop once, and each iteration records what it sees of the variable.
A case prints the same when it is compiled without OpenMP, which is its serial form.
"""

import random
from dataclasses import dataclass

from variables import BOUNDS, DUMMY, SHARED_MODULE, STATIC, STORAGES, TYPES, Variable

LOOP = "do i = RANGE\nBODY\nend do"
NEST = "do j = 1, one\n" + LOOP + "\nend do"
# Each thread or section runs the iterations that have its number.
BY_THREAD = "do i = RANGE\n!$ if (mod(i, 3) /= omp_get_thread_num()) cycle\nBODY\nend do"
SECTIONS = "\n".join(f"!$omp section\ndo i = RANGE\nif (i {test} last) cycle\nBODY\nend do" for test in ("==", "/="))


def region(directive: str, body: str, clauses: str = "") -> str:
    return f"!$omp {directive} {clauses}\n{body}\n!$omp end {directive}"


def one_thread(body: str) -> str:
    return region("parallel", region("single", body))


def serial_only(statements: str) -> str:
    return f"#ifndef _OPENMP\n{statements}\n#endif"


COPIES = ("private", "firstprivate")
LAST = (*COPIES, "lastprivate", "firstprivate lastprivate", "reduction")
DEFAULTS = ("shared", "default(private)", "default(firstprivate)")
TASKS = "do i = RANGE\nCREATE\n" + region("task", "BODY", "CLAUSE firstprivate(i) TASK_OPTION") + "\nend do"
# The code of each construct, and the clauses that it allows.
CONSTRUCTS: dict[str, tuple[str, tuple[str, ...]]] = {
    "parallel": (region("parallel", BY_THREAD, "CLAUSE"), (*COPIES, *DEFAULTS, "reduction", "copyin", "atomic")),
    "parallel do": (region("parallel do", LOOP, "CLAUSE SCHEDULE"), (*LAST, *DEFAULTS, "copyin", "linear", "atomic")),
    "do": (region("parallel", region("do", LOOP, "CLAUSE SCHEDULE")), (*LAST, "linear")),
    "orphaned do": (region("do", LOOP, "CLAUSE SCHEDULE"), LAST),
    "collapse": (region("parallel do", NEST, "collapse(2) CLAUSE SCHEDULE"), (*LAST, "linear")),
    "ordered": (region("parallel do", LOOP.replace("BODY", region("ordered", "BODY")), "ordered CLAUSE SCHEDULE"), LAST),
    "simd": (region("simd", LOOP, "CLAUSE"), ("private", "lastprivate", "reduction", "linear")),
    "do simd": (region("parallel", region("do simd", LOOP, "CLAUSE SCHEDULE")), (*LAST, "linear")),
    "parallel do simd": (region("parallel do simd", LOOP, "CLAUSE SCHEDULE"), (*LAST, "linear")),
    "parallel loop": (region("parallel loop", LOOP, "CLAUSE"), ("private", "reduction")),
    "sections": (region("parallel", region("sections", SECTIONS, "CLAUSE")), LAST),
    "parallel sections": (region("parallel sections", SECTIONS, "CLAUSE"), (*LAST, *DEFAULTS, "copyin")),
    "single": (region("parallel", region("single", LOOP, "CLAUSE")), COPIES),
    "broadcast": (
        region("parallel", region("single", "CREATE") + " copyprivate(ITEMS)\n" + BY_THREAD, "CLAUSE"),
        ("copyprivate", "threadprivate copyprivate"),
    ),
    "task": (one_thread(TASKS), (*COPIES, *DEFAULTS, "atomic")),
    "taskgroup": (one_thread(region("taskgroup", TASKS, "task_reduction(OPERATOR: v)")), ("in_reduction",)),
    "taskloop": (one_thread(region("taskloop", LOOP, "CLAUSE GRAIN")), (*LAST, *DEFAULTS)),
    "taskloop collapse": (one_thread(region("taskloop", NEST, "collapse(2) CLAUSE GRAIN")), LAST),
    "distribute": (region("teams distribute", LOOP, "num_teams(2) CLAUSE"), (*COPIES, "reduction")),
    "distribute parallel do": (
        region("teams distribute parallel do", LOOP, "num_teams(2) CLAUSE SCHEDULE"),
        (*COPIES, "reduction"),
    ),
}
OPTIONS = {
    "SCHEDULE": ("", "schedule(static, 2)", "schedule(monotonic: dynamic, 3)", "schedule(monotonic: guided)"),
    "TASK_OPTION": ("", "if(i > 3)", "depend(inout: seen(mod(i, 2)))", "untied final(i > 2)"),
    "GRAIN": ("", "grainsize(3)", "num_tasks(5)", "nogroup"),
}
SIZES = (0, 1, 2, 7, 64, 301)
STEPS = (1, 1, 3, -2)
LEVELS = ("-O0", "-O1", "-O2", "-O3")

CASE = """
module case_ID
use types
!$ use omp_lib, only: omp_get_thread_num
implicit none
{module}
contains
subroutine run_ID(one)
integer one
{host}
call work(one{argument})
contains
subroutine work(one{argument})
integer one, i, j, last, after, seen(0:1000)
{local}
call clear(seen)
after = 0
last = {last}
{code}
call report(ID, seen, after)
end subroutine
end subroutine
end module
"""


@dataclass(frozen=True)
class Case:
    number: int
    construct: str
    clause: str
    variable: Variable
    operator: str
    size: int
    step: int
    option: int
    # Whether the variable is already the private copy of an enclosing region.
    nested: bool
    level: str

    @property
    def is_threadprivate(self) -> bool:
        return self.clause in ("copyin", "threadprivate copyprivate")

    @property
    def accumulates(self) -> bool:
        return self.clause in ("reduction", "in_reduction", "atomic")

    @property
    def gfortran_rejects(self) -> bool:
        """Whether gfortran 12 is known to reject the case with OpenMP, which leaves only the serial form."""
        is_local = self.variable.storage not in (*STATIC, *DUMMY)
        if self.construct == "orphaned do" and self.clause != "private" and is_local:
            return True
        if "reduction" in self.clause:
            return self.variable.attribute == "pointer"
        return "lastprivate" in self.clause and self.variable.storage == "whole common"

    @property
    def is_unsupported(self) -> bool:
        """Whether docs/guides/openmp.md lists the combination as a compile error."""
        v = self.variable
        if "reduction" in self.clause and v.storage == "equivalence" and v.shape == "from1":
            return True
        if v.shape != "scalar" and self.clause.endswith("private"):
            if self.construct.endswith(("sections", "single")) and self.nested and v.storage == "whole common":
                return True
            if self.construct.startswith("distribute") and self.clause == "firstprivate" and v.storage == "assumed shape":
                return True
        return {
            "firstprivate lastprivate": v.storage == "whole common",
            "in_reduction": self.operator.isalpha(),
            "linear": v.storage == "common",
            "atomic": v.attribute == "allocatable" and v.shape == "scalar",
        }.get(self.clause, False)

    def is_valid(self) -> bool:
        """Whether OpenMP allows the combination and defines its result."""
        v = self.variable
        if self.nested and (self.is_threadprivate or self.construct.startswith(("distribute", "orphaned"))):
            return False
        if "lastprivate" in self.clause and self.size == 0:
            return False
        # OpenMP leaves copies of polymorphic allocatable variables unspecified, except for `private`.
        if v.type == "class" and v.attribute == "allocatable":
            return self.clause in ("private", "shared") and not self.nested
        if self.is_threadprivate:
            return v.storage in STATIC
        if self.clause == "linear":
            is_integer = v.type.startswith("integer") and v.shape == "scalar"
            return is_integer and v.attribute != "pointer" and v.storage != "whole common"
        if self.accumulates:
            return bool(self.operator) and v.storage != "whole common"
        return self.clause != "copyprivate" or v.storage != "whole common"

    def clause_text(self) -> str:
        if self.clause.startswith("default"):
            return f"{self.clause} shared(seen, one, last)"
        special = {
            "reduction": "reduction(OPERATOR: v)",
            "in_reduction": "in_reduction(OPERATOR: v)",
            "linear": "linear(v: 2)",
            "atomic": "shared(v)",
            "copyprivate": "private(v)",
            "threadprivate copyprivate": "",
        }
        return special.get(self.clause, " ".join(f"{name}(ITEMS)" for name in self.clause.split()))

    def update(self, element: str) -> str:
        if self.operator.isalpha():
            conversion = "real" if self.variable.type == "real8" else "int"
            return f"{element} = {self.operator}({element}, {conversion}(i - 3, {8 if '8' in self.variable.type else 4}))"
        operand = {"*": "merge(2, 1, i < 9)", "+": "i", "-": "i"}.get(self.operator, "(i == last)")
        return f"{element} = {element} {self.operator} {operand}"

    def body(self) -> str:
        v = self.variable
        record = v.digest("seen(i)")
        if self.accumulates:
            directive = "!$omp atomic\n" if self.clause == "atomic" else ""
            return "\n".join(directive + self.update(element) for element in v.elements())
        if self.clause == "linear":
            return f"{record}\nif (i > 0) v = v + 2"
        if "firstprivate" in self.clause:
            return f"{record}\nif (i == last) then\n{v.assign('i')}\nend if"
        if self.clause in ("private", "default(private)", "lastprivate"):
            return f"{v.assign('i')}\n{record}"
        return record

    def code(self) -> str:
        v = self.variable
        code, creation = CONSTRUCTS[self.construct][0], ""
        if self.construct == "broadcast":
            creation = v.assign("8")
            if self.is_threadprivate:
                code = code.replace("CLAUSE", "copyin(ITEMS)")
        if self.construct == "task" and "firstprivate" in self.clause:
            # The original changes while earlier tasks are deferred.
            creation = v.assign("2 * i")
            code += "\n" + v.assign("5")
        elif "private" in self.clause and "last" not in self.clause and not self.is_threadprivate:
            code += "\n" + serial_only(v.assign("5"))
        code = code.replace("CREATE", creation).replace("BODY", self.body()).replace("CLAUSE", self.clause_text())
        code += "\n" + v.digest("after")
        if self.nested:
            code = region("parallel", code, "num_threads(1) firstprivate(v)")
        return f"{v.allocate()}\n{v.assign('5')}\n{code}"

    def source(self) -> str:
        v = self.variable
        scopes = {"module": "", "host": "", "local": "", **v.declarations()}
        if self.is_threadprivate:
            items = "/before_ID/, /block_ID/" if "common" in v.storage else "v"
            scopes["module" if scopes["module"] else "local"] += f"\n!$omp threadprivate({items})"
        first = 1 if self.step > 0 else 1 - self.step * self.size
        last = first + self.step * (self.size - 1)
        text = CASE.format(**scopes, argument=", v" if v.storage in DUMMY else "", last=last, code=self.code())
        replacements = {
            **{name: choices[self.option] for name, choices in OPTIONS.items()},
            "RANGE": f"{first}, {last} * one, {self.step}",
            "OPERATOR": self.operator,
            "ITEMS": v.list_items(),
            "ID": str(self.number),
        }
        if self.accumulates and replacements["GRAIN"] == "nogroup":
            replacements["GRAIN"] = ""
        for name, replacement in replacements.items():
            text = text.replace(name, replacement)
        return text


def generate(number: int) -> Case:
    """The number is the seed. The construct and clause are drawn first, so that none is rare."""
    choose = random.Random(number).choice
    construct, clause = choose([(name, clause) for name, (_, clauses) in CONSTRUCTS.items() for clause in clauses])
    while True:
        variable = Variable(choose(list(TYPES)), choose(list(BOUNDS)), choose(STORAGES))
        case = Case(
            number=number,
            construct=construct,
            clause=clause,
            variable=variable,
            operator=choose(TYPES[variable.type].operators or ("",)),
            size=choose(SIZES),
            step=choose(STEPS),
            option=choose(range(4)),
            nested=choose((False, False, False, True)),
            level=choose(LEVELS),
        )
        if variable.is_valid() and case.is_valid() and not case.is_unsupported:
            return case


def program(cases: list[Case]) -> str:
    """A program that prints a line for each case. Its argument is the number of cases to skip."""
    lines = [SHARED_MODULE, *(case.source() for case in cases), "use types", "!$ use omp_lib"]
    lines += [f"use case_{case.number}, only: run_{case.number}" for case in cases]
    lines += ["character(9) text", "call get_command_argument(1, text)", "read (text, *) n"]
    lines += ["!$ call omp_set_num_threads(3)"]
    for index, case in enumerate(cases):
        lines += ["call scribble", f"if (n <= {index}) call run_{case.number}(1)"]
    return "\n".join([*lines, "end", ""])
