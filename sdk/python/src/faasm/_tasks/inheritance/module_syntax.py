"""What the top-level statements of a module say about its variables."""

from __future__ import annotations

import ast
import collections
import contextlib
import dataclasses
import functools
from collections.abc import Iterator

from ..._fingerprint import ATOMS
from ..serialization.loaded_code import parse

# Marks a string among the names that code reads. It may be the key of an environment variable.
STRING = "$"


@dataclasses.dataclass
class ModuleSyntax:
    """Names are unqualified, and include attributes."""

    # For each name, those that the import reads to compute it. For a function, that concerns its defaults.
    inputs: dict[str, set[str]] = dataclasses.field(default_factory=dict)
    # The names that each function or class reads, or for a `global` variable, the functions that declare it.
    bodies: dict[str, set[str]] = dataclasses.field(default_factory=dict)
    # The variables that the import leaves with the value of a literal.
    literals: dict[str, object] = dataclasses.field(default_factory=dict)
    # The variables that the module's functions declare `global`.
    globals: set[str] = dataclasses.field(default_factory=set)
    # Each `a.b` that occurs in the target of an assignment.
    assigned_attributes: set[tuple[str, str]] = dataclasses.field(default_factory=set)


def _names(*trees: ast.AST) -> list[str]:
    nodes = [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Name | ast.Attribute)]
    return [node.id if isinstance(node, ast.Name) else node.attr for node in nodes]


def _reads(*trees: ast.AST) -> list[str]:
    values = [node.value for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Constant)]
    return _names(*trees) + [STRING + value for value in values if isinstance(value, str) and value.isidentifier()]


def _bindings(node: ast.AST, conditions: list[str]) -> Iterator[tuple[str, list[str]]]:
    """Yields each name that the import binds or mutates, with the names that decide its value."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        yield node.name, _reads(*node.args.defaults, *filter(None, node.args.kw_defaults))
    elif isinstance(node, ast.ImportFrom):
        yield from ((alias.asname or alias.name, [alias.name]) for alias in node.names)
    elif isinstance(node, ast.Assign | ast.AnnAssign | ast.AugAssign):
        if node.value is not None:
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            yield from ((name, conditions + _reads(node.value)) for name in _names(*targets))
    elif isinstance(node, ast.Expr):
        if isinstance(node.value, ast.Call) and isinstance(node.value.func, ast.Attribute):
            yield from ((name, conditions + _reads(node)) for name in _names(node.value.func.value))
    else:
        children = list(ast.iter_child_nodes(node))
        headers = [child for child in children if isinstance(child, ast.expr | ast.withitem)]
        for child in children:
            if child not in headers:
                yield from _bindings(child, conditions + _reads(*headers))


@functools.lru_cache(maxsize=256)
def analyze(source: bytes) -> ModuleSyntax:
    """Analyzes a module's source."""
    tree, syntax = parse(source, "<module>"), ModuleSyntax()
    counts: collections.Counter[str] = collections.Counter()
    for name, inputs in _bindings(tree, []):
        syntax.inputs.setdefault(name, set()).update(inputs)
        counts[name] += 1
    for node in ast.walk(tree):
        if isinstance(node, ast.Global):
            syntax.globals.update(node.names)
        elif isinstance(node, ast.FunctionDef | ast.ClassDef):
            declared = [name for child in node.body if isinstance(child, ast.Global) for name in child.names]
            for name in [node.name, *declared]:
                syntax.bodies.setdefault(name, set()).update(_reads(node))
        elif isinstance(node, ast.Attribute | ast.Subscript) and isinstance(node.ctx, ast.Store):
            parts = [part for part in ast.walk(node) if isinstance(part, ast.Attribute)]
            syntax.assigned_attributes.update((name, part.attr) for part in parts for name in _names(part.value)[:1])
    for node in tree.body:
        match node:
            case ast.Assign(targets=[ast.Name(id=name)], value=value) | ast.AnnAssign(ast.Name(id=name), _, value) if (
                value is not None and counts[name] == 1 and name not in syntax.globals
            ):
                with contextlib.suppress(ValueError, TypeError):
                    literal = ast.literal_eval(value)
                    # An empty container is usually a registry that the import fills through functions.
                    if literal or type(literal) in ATOMS:
                        syntax.literals[name] = literal
    return syntax
