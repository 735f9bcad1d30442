"""Finds out what a source file imports and mentions, without running it."""

import ast
import warnings
from typing import NamedTuple

# Calling one of these, or deriving a class from it, starts threads.
THREAD_STARTERS = frozenset(
    {
        "threading.Thread",
        "threading.Timer",
        "_thread.start_new_thread",
        "concurrent.futures.ThreadPoolExecutor",
        "concurrent.futures.thread.ThreadPoolExecutor",
        "mpi4py.futures.MPICommExecutor",
        "multiprocessing.pool.ThreadPool",
        "multiprocessing.dummy.Pool",
        "multiprocessing.dummy.Process",
    }
)
DYNAMIC_IMPORTERS = frozenset({"__import__", "importlib.import_module"})
IMPORT_ERRORS = frozenset({"ImportError", "ModuleNotFoundError", "Exception", "BaseException"})
# Longer strings are not file names.
MAX_PATH_LENGTH = 255


class Import(NamedTuple):
    """A module that is imported. `from a import b` yields `a`, and also `a.b` as a possible submodule."""

    # A relative name keeps its leading dots.
    module: str
    line: int
    # The name may be an attribute rather than a module.
    is_member: bool
    # An ImportError is caught and not raised again.
    is_guarded: bool
    is_in_function: bool
    is_conditional: bool

    @property
    def is_required(self) -> bool:
        """Whether the importing module cannot be loaded without it."""
        return not (self.is_guarded or self.is_in_function or self.is_conditional)

    def absolute_name(self, package: str) -> str | None:
        """The full name, given the importer's package; None if it is beyond the top-level package."""
        name = self.module.lstrip(".")
        level = len(self.module) - len(name)
        if level == 0:
            return name
        parts = package.split(".") if package else []
        if level > len(parts):
            return None
        return ".".join(filter(None, [*parts[: len(parts) - level + 1], name]))


class SourceFacts(NamedTuple):
    """What the builder needs to know about a source file."""

    imports: tuple[Import, ...] = ()
    # The string literals that could be file names.
    strings: tuple[str, ...] = ()
    starts_threads: bool = False
    # It imports modules whose names it computes.
    imports_dynamically: bool = False


def analyze(source: bytes) -> SourceFacts:
    """Analyzes a source file. Raises SyntaxError."""
    with warnings.catch_warnings(action="ignore"):
        tree = ast.parse(source)
    imports: list[Import] = []
    _collect_imports(tree.body, Import("", 0, False, False, False, False), imports)
    nodes = list(ast.walk(tree))
    aliases = _aliases(nodes)
    strings: set[str] = set()
    starts_threads = imports_dynamically = False
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            if 0 < len(node.value) <= MAX_PATH_LENGTH and node.value.isprintable():
                strings.add(node.value)
        elif isinstance(node, ast.Name | ast.Attribute):
            starts_threads = starts_threads or not THREAD_STARTERS.isdisjoint(_meanings(node, aliases))
        elif (
            isinstance(node, ast.Call) and node.args and not DYNAMIC_IMPORTERS.isdisjoint(_meanings(node.func, aliases))
        ):
            name = node.args[0]
            if isinstance(name, ast.Constant) and isinstance(name.value, str):
                imports.append(Import(name.value, node.lineno, False, False, True, False))
            else:
                imports_dynamically = True
    return SourceFacts(tuple(imports), tuple(sorted(strings)), starts_threads, imports_dynamically)


def _collect_imports(statements: list[ast.stmt], context: Import, found: list[Import]) -> None:
    """Adds the imports in a block. `context` has the flags that the enclosing statements imply."""
    conditional = context._replace(is_conditional=True)
    for node in statements:
        match node:
            case ast.Import():
                found.extend(context._replace(module=alias.name, line=node.lineno) for alias in node.names)
            case ast.ImportFrom():
                module = "." * node.level + (node.module or "")
                found.append(context._replace(module=module, line=node.lineno))
                prefix = f"{module}." if node.module else module
                members = (prefix + alias.name for alias in node.names if alias.name != "*")
                found.extend(context._replace(module=name, line=node.lineno, is_member=True) for name in members)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                _collect_imports(node.body, context._replace(is_in_function=True, is_guarded=False), found)
            case ast.ClassDef():
                _collect_imports(node.body, context, found)
            case ast.Try() | ast.TryStar():
                is_guarded = context.is_guarded or any(map(_recovers_from_import_error, node.handlers))
                _collect_imports(node.body + node.orelse, context._replace(is_guarded=is_guarded), found)
                _collect_imports([inner for handler in node.handlers for inner in handler.body], conditional, found)
                _collect_imports(node.finalbody, context, found)
            case ast.With() | ast.AsyncWith():
                is_guarded = context.is_guarded or any(_suppresses_import_error(it.context_expr) for it in node.items)
                _collect_imports(node.body, context._replace(is_guarded=is_guarded), found)
            case ast.If() if _last_name(node.test) == "TYPE_CHECKING":
                _collect_imports(node.orelse, context, found)
            case ast.If() | ast.For() | ast.AsyncFor() | ast.While():
                _collect_imports(node.body + node.orelse, conditional, found)
            case ast.Match():
                _collect_imports([inner for case in node.cases for inner in case.body], conditional, found)


def _last_name(node: ast.expr) -> str | None:
    return node.attr if isinstance(node, ast.Attribute) else node.id if isinstance(node, ast.Name) else None


def _recovers_from_import_error(handler: ast.ExceptHandler) -> bool:
    caught = handler.type.elts if isinstance(handler.type, ast.Tuple) else [handler.type]
    # A name in lower case is a variable, which may hold any exception.
    catches = any(
        kind is None or (name := _last_name(kind) or "") in IMPORT_ERRORS or name.islower() for kind in caught
    )
    return catches and not isinstance(handler.body[-1], ast.Raise)


def _suppresses_import_error(node: ast.expr) -> bool:
    if not isinstance(node, ast.Call) or _last_name(node.func) != "suppress":
        return False
    return any(_last_name(kind) in IMPORT_ERRORS for kind in node.args)


def _aliases(nodes: list[ast.AST]) -> dict[str, list[str]]:
    """Maps each imported name to its full names, and `*` to the modules from which everything is imported."""
    aliases: dict[str, list[str]] = {}
    for node in nodes:
        if isinstance(node, ast.Import):
            for alias in node.names:
                if alias.asname:
                    aliases.setdefault(alias.asname, []).append(alias.name)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            for alias in node.names:
                meaning = node.module if alias.name == "*" else f"{node.module}.{alias.name}"
                aliases.setdefault(alias.asname or alias.name, []).append(meaning)
    return aliases


def _meanings(node: ast.expr, aliases: dict[str, list[str]]) -> list[str]:
    """The full names to which a dotted name may refer."""
    suffix = ""
    while isinstance(node, ast.Attribute):
        suffix, node = f".{node.attr}{suffix}", node.value
    if not isinstance(node, ast.Name):
        return []
    bases = aliases.get(node.id) or [node.id, *(f"{module}.{node.id}" for module in aliases.get("*", []))]
    return [base + suffix for base in bases]
