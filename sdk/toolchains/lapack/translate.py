"""Turns the reference sources into one directory of C files, with an index of the symbols that each defines.

usage: translate.py F2C SOURCES RESULT
"""

import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fortran77

HERE = Path(__file__).resolve().parent
FORTRAN = ["BLAS/SRC/*.f*", "CBLAS/src/*.f", "SRC/*.[fF]*", "SRC/DEPRECATED/*.f"]
FORTRAN += ["INSTALL/?lamch.f", "INSTALL/?roundup_lwork.f", "INSTALL/ilaver.f"]
C = ["CBLAS/src/cblas_*.c", "LAPACKE/src/*.c", "LAPACKE/utils/*.c"]
# Modules, the routines that need the separate XBLAS, and the dynamic mode decomposition, which is all Fortran 90.
OMITTED = re.compile(r"^la_|^xerbla$|svxx|rfsx|gedmd")

# The routines that each file of sdk/c/blas implements.
KERNELS = {
    "general": r".gemm",
    "triangular": r".tr[ms]m",
    "symmetric": r".(sy|he)(mm|rk|r2k)",
    "vector": r".gemv|[sd](dot|axpy|ger|symv)",
}

# Only these functions use the hidden lengths of their strings.
USES_LENGTHS = re.compile(r"s_c(at|mp|opy)|i_len|(ilaenv|ilaenv2stage|iparam2stage|iparmq|lsamen|xerbla)_")
LENGTHS = re.compile(r",\s*(?:\(\s*)?ftnlen(?:\)\s*\d+|\s+\w+)?(?:,\s*(?:\(\s*ftnlen\)\s*\d+|ftnlen(?:\s+\w+)?))*\s*\)")


def call_kernel(name: str, text: str) -> str:
    """Replaces what follows a routine's checks of its arguments, and its quick return, with a call of its kernel."""
    header, _, body = text.partition("\n")
    kernel = f"FAASM_{name.upper()}"
    call = kernel + header[header.index("(") :]
    checks = body[: body.index(")RETURN\n")] + ")RETURN"
    result_type, is_function, _ = header.partition("FUNCTION")
    if is_function:
        return f"{header}\n{result_type}{kernel}\n{checks}\n{name.upper()}={call}\nEND\n"
    return f"{header}\n{checks}\nCALL{call}\nEND\n"


def without_lengths(lengths: re.Match[str]) -> str:
    """Removes the hidden lengths at the end of a list of arguments, unless its function uses them."""
    code, position, depth = lengths.string, lengths.start(), 1
    while depth:
        position -= 1
        depth += (code[position] == ")") - (code[position] == "(")
    function = re.findall(r"\w+", code[position - 24 : position])[-1]
    return lengths[0] if USES_LENGTHS.fullmatch(function) else ")"


def adapt(code: str) -> str:
    """Gives f2c's functions the names of gfortran, and the types with which C programs usually declare them."""
    code = re.sub(r"/\* Builtin functions \*/.*?\n\n", "", code, flags=re.DOTALL)
    code = LENGTHS.sub(without_lengths, re.sub(r"__\s*\(", "_(", code))
    if "\n/* Subroutine */ int" in code:
        code = code.replace("return 0;", "return;")
    if "\nlogical lsame_(" not in code:
        code = code.replace("lsame_", "same_letter")
    return code.replace("/* Subroutine */ int", "void")


def translate(f2c: Path, source: Path) -> str:
    name = source.stem
    text = fortran77.statements(source.read_text("latin-1"), source.suffix == ".f90")
    text = fortran77.lower(text, fortran77.DOUBLE if name[0] in "dz" else fortran77.SINGLE)
    if any(re.fullmatch(routines, name) for routines in KERNELS.values()):
        text = call_kernel(name, text)
    # Local variables are automatic, for threads and recursion, and REAL is not promoted to DOUBLE PRECISION.
    command = [str(f2c), "-a", "-R", "-w"]
    result = subprocess.run(command, input=fortran77.fixed_form(text), capture_output=True, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"f2c failed to translate {source}:\n{result.stderr}")
    return adapt(fortran77.finish(result.stdout))


def c_symbols(code: str) -> list[str]:
    """Finds the definitions in a file of CBLAS or LAPACKE. Unlike calls, those of functions are not indented."""
    names = r"(?:cblas|CBLAS|LAPACKE|lapack_make)_\w+|RowMajorStrg"
    return re.findall(rf"\n(?:\w+ +| +int )*(?:API_SUFFIX\()?({names})\)? *[(=]", "\n" + code)


def main(f2c: Path, sources: Path, result: Path) -> None:
    index: dict[str, str] = {}

    def find(patterns: list[str]) -> list[Path]:
        return [path for pattern in patterns for path in sources.glob(pattern) if not OMITTED.search(path.stem)]

    def add(name: str, code: str, symbols: list[str]) -> None:
        assert symbols, f"{name} defines nothing"
        (result / "src" / f"{name}.c").write_text(code, "latin-1")
        index.update(dict.fromkeys(symbols, name))

    routines = find(FORTRAN)
    with ThreadPoolExecutor() as pool:
        for path, code in zip(routines, pool.map(lambda path: translate(f2c, path), routines), strict=True):
            add(path.stem, code, re.findall(r"\n} /\* (\w+?_)_? \*/", code))
    for path in find(C):
        code = path.read_text("latin-1")
        add(path.stem, code, c_symbols(code))
    for kernel, pattern in KERNELS.items():
        for letter in "sdcz":
            symbols = [
                f"faasm_{it.stem}_" for it in routines if it.stem[0] == letter and re.fullmatch(pattern, it.stem)
            ]
            symbols += [f"faasm_{letter}add_product"] if kernel == "general" else []
            add(f"{letter}_{kernel}", f'#define BLAS_{letter}\n#include "{kernel}.c"\n', symbols)
    add("xerbla", (HERE / "xerbla.c").read_text(), ["xerbla_"])
    add("second", (HERE / "second.c").read_text(), ["second_", "dsecnd_"])
    (result / "index").write_text("".join(f"{symbol} {name}\n" for symbol, name in sorted(index.items())))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
