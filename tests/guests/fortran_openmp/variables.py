"""The kinds of variable that a generated case names in a clause. The variable is always called `v`."""

from dataclasses import dataclass

# What all cases of a program use.
SHARED_MODULE = """
module types
  implicit none
  type plain
    integer :: x, preset = 7
  end type
  type, extends(plain) :: extended
    real(8) :: extra(3) = 9
  end type
  type linked
    integer :: x
    integer, pointer :: next => null()
  end type
  type owner
    integer, allocatable :: x(:), unused(:)
  end type
end module
"""


@dataclass(frozen=True)
class Type:
    """In the templates, `@` stands for a scalar of the type, and `#` for an integer expression."""

    declaration: str
    assignment: str = "@ = #"
    value: str = "int(@)"
    # What is defined in a new private copy.
    properties: str = "0"
    operators: tuple[str, ...] = ()


TYPES = {
    "integer": Type("integer", operators=("+", "-", "*", "max", "min", "iand", "ior", "ieor")),
    "integer8": Type("integer(8)", operators=("+", "max", "iand")),
    "real8": Type("real(8)", operators=("+", "-", "*", "max", "min")),
    "complex4": Type("complex", "@ = cmplx(#, 1)", "int(real(@) + 3 * aimag(@))", operators=("+", "*")),
    "complex8": Type("complex(8)", "@ = cmplx(#, 1)", "int(real(@) + 3 * aimag(@))", operators=("+", "*")),
    "logical": Type("logical", "@ = mod(#, 3) == 0", "merge(1, 0, @)", operators=(".and.", ".or.", ".eqv.", ".neqv.")),
    "character": Type("character(5)", "@ = 'abcd' // achar(65 + mod(#, 26))", "iachar(@(5:5))", "len(@)"),
    "string": Type("character(LENGTH)", "@(:) = 'abcd' // achar(65 + mod(#, 26))", "iachar(@(5:5))", "len(@)"),
    "plain": Type("type(plain)", "@%x = #", "@%x", "@%preset"),
    "linked": Type("type(linked)", "@%x = #", "@%x", "merge(1, 2, associated(@%next))"),
    "owner": Type("type(owner)", "@%x(2) = #", "@%x(2)", "ubound(@%x, 1) + merge(10, 20, allocated(@%unused))"),
    "class": Type("class(plain)", "@%x = #", "@%x", "@%preset + storage_size(@)"),
}
BOUNDS: dict[str, tuple[tuple[int, int], ...]] = {
    "scalar": (),
    "from1": ((1, 4),),
    "from0": ((0, 4),),
    "matrix": ((-2, 1), (3, 4)),
}
STATIC = ("saved", "module", "common", "whole common", "module allocatable", "module pointer")
DUMMY = ("dummy", "optional dummy", "assumed shape", "dummy allocatable")
STORAGES = ("local", "host", "automatic", "equivalence", "allocatable", "pointer", *STATIC, *DUMMY)


@dataclass(frozen=True)
class Variable:
    type: str
    shape: str
    storage: str

    @property
    def attribute(self) -> str:
        """`allocatable`, `pointer` or nothing."""
        last = self.storage.split()[-1]
        return last if last in ("allocatable", "pointer") else ""

    def is_valid(self) -> bool:
        if self.type == "class":
            return bool(self.attribute)
        if self.type == "string":
            return bool(self.attribute) or self.storage in (*DUMMY, "automatic")
        is_derived = TYPES[self.type].declaration.startswith("type")
        return not (is_derived and self.storage in ("common", "whole common", "equivalence"))

    def list_items(self) -> str:
        return "/before_ID/, /block_ID/" if self.storage == "whole common" else "v"

    def dimensions(self, template: str = "{0}:{1}") -> str:
        bounds = BOUNDS[self.shape]
        return f"({', '.join(template.format(*pair) for pair in bounds)})" if bounds else ""

    def declare(self, length: str = "5", dimension: str = "{0}:{1}") -> str:
        if self.attribute:
            length, dimension = ":", ":"
        attribute = f", {self.attribute}" if self.attribute else ""
        return f"{TYPES[self.type].declaration.replace('LENGTH', length)}{attribute} :: v{self.dimensions(dimension)}"

    def declarations(self) -> dict[str, str]:
        """The declarations by scope: `module`, `host`, or `local` for the procedure with the construct."""
        plain = self.declare()
        if self.storage in DUMMY:
            dimension = "{0} * one:" if self.storage == "assumed shape" else "{0}:{1} * one"
            optional = "\noptional v" if self.storage == "optional dummy" else ""
            return {"host": plain, "local": self.declare("*", dimension) + optional}
        if self.storage.startswith(("module", "host")):
            return {self.storage.split()[0]: plain}
        if self.storage == "automatic":
            return {"local": self.declare("5 * one", "{0} * one:{1}")}
        more = {
            "saved": "save v",
            "common": "real(8) first, second\ncommon /before_ID/ first /block_ID/ second, v",
            "equivalence": plain.replace(":: v", ":: alias") + "\nequivalence (v, alias)",
        }
        return {"local": f"{plain}\n{more.get(self.storage.split()[-1], '')}"}

    def elements(self) -> list[str]:
        """The first and the last element, which are the only ones that a case uses."""
        return sorted({f"v{self.dimensions('{0}')}", f"v{self.dimensions('{1}')}"})

    def allocate(self) -> str:
        dynamic = {"class": "extended :: ", "string": "character(5) :: "}.get(self.type, "")
        lines = [f"allocate({dynamic}v{self.dimensions()})"] if self.attribute else []
        if self.type == "owner":
            lines += [f"allocate({element}%x(0:2))" for element in self.elements()]
        if TYPES[self.type].operators:
            lines.append(TYPES[self.type].assignment.replace("@", "v").replace("#", "1"))
        return "\n".join(lines)

    def assign(self, value: str) -> str:
        """A pointer gets a new target, because its copies would share the old one."""
        lines = [self.allocate()] if self.attribute == "pointer" else []
        for offset, element in enumerate(self.elements()):
            lines.append(TYPES[self.type].assignment.replace("@", element).replace("#", f"{value} + {offset}"))
        return "\n".join(lines)

    def digest(self, result: str) -> str:
        """Statements that fold the values, bounds and other properties into an integer."""
        terms = [TYPES[self.type].value.replace("@", element) for element in self.elements()]
        terms.append(TYPES[self.type].properties.replace("@", self.elements()[-1]))
        if BOUNDS[self.shape]:
            terms.append("lbound(v, 1) + 5 * ubound(v, 1) + size(v)")
        return "\n".join(f"{result} = 3 * {result} + {term}" for term in terms)
