"""Finds the imports that the node registers with the `imports!` macro, or directly with a linker."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import rust_source
from source import Source

# The crates that add imports to a node's linker.
DIRECTORIES = ["src/instance", "src/mpi"]
# The definition of the macro, and the loop over the tables that mpi_imports.py reads.
SKIPPED = ["src/instance/host/register.rs", "src/mpi/api/dispatch.rs"]
WASM_TYPES = {"i32": "i32", "u32": "i32", "i64": "i64", "u64": "i64", "f32": "f32", "f64": "f64"}
# Direct registrations leave their types to inference, so they are repeated here, by name and closure parameters.
DIRECT_SIGNATURES = {
    ("wait32", "at, value, ns, offset"): ("at: u32, value: u32, ns: i64, offset: u32", "i32"),
    ("wait64", "at, value, ns, offset"): ("at: u32, value: u64, ns: i64, offset: u32", "i32"),
}

MACRO_USE = re.compile(r"\bimports!")
MACRO_HEAD = re.compile(r'imports!\(\s*\w+,\s*("[^"]+"|[\w:]+),\s*\|\w+\|\s*\{\s*')
ENTRY = re.compile(r'(sync|async|effect)\s+("[^"]+"|\w+)\(([^()]*)\)\s*->\s*(\w+|\(\))\s*=>')
DIRECT_USE = re.compile(r"[.:](?:func_(?:wrap|new)\w*|define|define_name|alias|alias_module)\(|linker\.instance\(")
DIRECT = re.compile(r'\.func_wrap_async\(("[^"]+"|[\w:]+), "([^"]+)", \|caller, \(([^()]*)\)\|')


@dataclass(frozen=True)
class HostImport:
    module: str
    name: str
    # `sync`, `async` or `effect`, as in the macro.
    kind: str
    # Names with their WebAssembly types.
    parameters: tuple[tuple[str, str], ...]
    result: str | None
    file: str
    # Whether the result is a `u32`, such as an address.
    has_unsigned_result: bool = False


def read(root: Path) -> list[HostImport]:
    imports = []
    for directory in DIRECTORIES:
        for source in rust_source.read_all(root, directory):
            if source.name not in SKIPPED:
                file = RegisteringFile(root, source)
                imports += [*file.macro_imports(), *file.direct_imports()]
    return imports


@dataclass(frozen=True)
class RegisteringFile:
    root: Path
    source: Source

    def macro_imports(self) -> Iterator[HostImport]:
        text = self.source.text
        for use in MACRO_USE.finditer(text):
            head = MACRO_HEAD.match(text, use.start())
            if not head:
                raise self.source.error(use.start(), "cannot parse this use of imports!")
            module = self.string(head[1], use.start())
            offset = head.end()
            while text[offset] != "}":
                entry = ENTRY.match(text, offset)
                if not entry:
                    raise self.source.error(offset, "cannot parse this registration")
                parameters, result = self.signature(entry[3], entry[4], offset)
                for name in self.names(entry[2], use.start()):
                    yield HostImport(module, name, entry[1], parameters, result, self.source.name, entry[4] == "u32")
                offset = rust_source.find_terminator(self.source, entry.end(), ";") + 1
                while text[offset].isspace():
                    offset += 1

    def direct_imports(self) -> Iterator[HostImport]:
        for use in DIRECT_USE.finditer(self.source.text):
            call = DIRECT.match(self.source.text, use.start())
            if not call or (call[2], call[3]) not in DIRECT_SIGNATURES:
                remedy = "use imports!, or add it to DIRECT_SIGNATURES in scripts/reference.d/registrations.py"
                raise self.source.error(use.start(), f"cannot parse this registration; {remedy}")
            parameters, result = self.signature(*DIRECT_SIGNATURES[call[2], call[3]], use.start())
            yield HostImport(self.string(call[1], use.start()), call[2], "async", parameters, result, self.source.name)

    def signature(self, parameters: str, result: str, offset: int) -> tuple[tuple[tuple[str, str], ...], str | None]:
        def wasm_type(rust_type: str) -> str:
            if rust_type not in WASM_TYPES:
                raise self.source.error(offset, f"cannot convert the type `{rust_type}` to WebAssembly")
            return WASM_TYPES[rust_type]

        pairs = [parameter.partition(":") for parameter in parameters.split(",") if parameter.strip()]
        converted = tuple((name.strip().lstrip("_"), wasm_type(rust_type.strip())) for name, _, rust_type in pairs)
        return converted, None if result == "()" else wasm_type(result)

    def names(self, token: str, offset: int) -> list[str]:
        """Evaluates an import's name. A variable must come from a loop directly around the macro at `offset`."""
        if token.startswith('"') or token.isupper():
            return [self.string(token, offset)]
        before = self.source.text[:offset]
        loop = re.search(
            r"for \(?(\w+)[^\n]*? in (\[[^\]]*\]|\w+) \{\s*(?:let (\w+) = &format!\(\"(\w*)\{\1\}\"\);\s*)?\Z", before
        )
        if loop and token == (loop[3] or loop[1]):
            arrays = [loop[2]] if loop[2].startswith("[") else re.findall(rf"let {loop[2]} = (\[[^\]]*\]);", before)
            # Each element is a string, or a tuple that starts with one.
            elements = re.findall(r'\([^()]*\)|[^\s,]+', arrays[-1][1:-1]) if arrays else []
            names = [name[1] for element in elements if (name := re.match(r'\(?"(\w+)"', element))]
            if names and len(names) == len(elements):
                return [(loop[4] or "") + name for name in names]
        raise self.source.error(offset, f"cannot determine the values of `{token}`")

    def string(self, token: str, offset: int) -> str:
        """Evaluates a string literal or the path of a constant."""
        if token.startswith('"'):
            return token.strip('"')
        values = {rust_source.string_constant(source, token.split("::")[-1]) for source in self.scope_of(token)}
        found = [value for value in values if value is not None]
        if len(found) != 1:
            raise self.source.error(offset, f"cannot determine the value of `{token}`")
        return found[0]

    def scope_of(self, constant: str) -> list[Source]:
        """Returns the files that may define a constant: this one, a module of `rewrite`, or the WASI module."""
        if rust_source.string_constant(self.source, constant) is not None:
            return [self.source]
        if use := re.search(rf"use faasm_rewrite::(\w+)::[^;]*\b{constant}\b", self.source.text):
            prefixes = (f"src/rewrite/{use[1]}.rs", f"src/rewrite/{use[1]}/")
            return [it for it in rust_source.read_all(self.root, "src/rewrite") if it.name.startswith(prefixes)]
        if constant.startswith("wasi::") or "/host/wasi/" in self.source.name:
            return [Source.read(self.root, "src/instance/host/wasi/mod.rs")]
        return []
