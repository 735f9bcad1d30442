"""Inspects the syntax tree of a module, without running it."""

from __future__ import annotations

import _ast

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

_DEFINITIONS = (_ast.FunctionDef, _ast.AsyncFunctionDef, _ast.ClassDef)
# The functions and methods with which frameworks start their own server.
_SERVER_FUNCTIONS = ("run", "serve", "serve_forever", "run_simple")


def parse(path: str) -> _ast.Module:
    """Parses a source file in any encoding that Python accepts."""
    with open(path, "rb") as file:
        tree = compile(file.read(), path, "exec", _ast.PyCF_ONLY_AST, dont_inherit=True)
    assert isinstance(tree, _ast.Module)
    return tree


def _children(node: _ast.AST) -> Iterator[_ast.AST]:
    for field in node._fields:
        value = getattr(node, field, None)
        for child in value if isinstance(value, list) else (value,):
            if isinstance(child, _ast.AST):
                yield child


def _last_name(node: _ast.AST) -> str | None:
    """Returns "b" for the expressions `b` and `a.b`."""
    return getattr(node, "id", None) or getattr(node, "attr", None)


def _is_main_guard(node: _ast.AST) -> bool:
    if not isinstance(node, _ast.If) or not isinstance(node.test, _ast.Compare):
        return False
    operands = {getattr(side, "id", None) or getattr(side, "value", None) for side in _children(node.test)}
    return isinstance(node.test.ops[0], _ast.Eq) and operands >= {"__name__", "__main__"}


def _run_on_import(root: _ast.AST) -> Iterator[_ast.AST]:
    """Yields the nodes outside the bodies of definitions and of `if __name__ == "__main__"`."""
    pending = [root]
    while pending:
        node = pending.pop()
        yield node
        if isinstance(node, _ast.If) and _is_main_guard(node):
            pending += node.orelse
        elif not isinstance(node, (*_DEFINITIONS, _ast.Lambda)):
            pending += _children(node)


def bound_names(tree: _ast.Module) -> set[str]:
    """Returns the global names that importing the module may bind."""
    names: set[str] = set()
    for node in _run_on_import(tree):
        if isinstance(node, _DEFINITIONS):
            names.add(node.name)
        elif isinstance(node, _ast.alias):
            names.add(node.asname or node.name.partition(".")[0])
        elif isinstance(node, _ast.Name) and isinstance(node.ctx, _ast.Store):
            names.add(node.id)
    return names


def imported_packages(tree: _ast.Module) -> set[str]:
    """Returns the top-level packages that importing the module may import directly."""
    names: set[str] = set()
    for node in _run_on_import(tree):
        if isinstance(node, _ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, _ast.ImportFrom) and node.module and not node.level:
            names.add(node.module)
    return {name.partition(".")[0] for name in names}


def remove_server_start(tree: _ast.Module) -> None:
    """Removes a last statement such as `app.run()`, which would listen on a port."""
    last = tree.body[-1] if tree.body else None
    call = last.value if isinstance(last, _ast.Expr) else None
    if isinstance(call, _ast.Call) and _last_name(call.func) in _SERVER_FUNCTIONS:
        tree.body.pop()


def is_inert(statement: _ast.stmt) -> bool:
    """Returns whether a statement cannot influence later imports, such as a docstring or a constant."""
    if isinstance(statement, _DEFINITIONS):
        return not statement.decorator_list
    if isinstance(statement, _ast.If):
        return _last_name(statement.test) == "TYPE_CHECKING" and not statement.orelse
    if not isinstance(statement, (_ast.Expr, _ast.Assign, _ast.AnnAssign, _ast.Pass)):
        return False
    return not any(
        isinstance(node, _ast.Call)
        or (isinstance(node, (_ast.Attribute, _ast.Subscript)) and isinstance(node.ctx, _ast.Store))
        for node in _run_on_import(statement)
    )
