"""Rewrites the few constructs of Fortran 90 that LAPACK uses into the Fortran 77 that f2c accepts.

This is no general translator: the sources are pinned, and f2c rejects whatever is left. A statement is one line in upper
case and without blanks. Helpers have implicit types, and are defined in f2c.h.
"""

import itertools
import re
from dataclasses import dataclass

ARGUMENTS = r"\((?:[^()]|\([^()]*\))*\)"
SECTION = r"([^(),:]+):([^(),:]+)"


@dataclass(frozen=True)
class RealKind:
    """A floating-point type, in the terms of Fortran's inquiry functions."""

    size: int
    digits: int
    min_exponent: int
    max_exponent: int

    def literal(self, value: float) -> str:
        return f"{value:.17E}".replace("E", "D" if self.size == 8 else "E")

    def inquiries(self) -> dict[str, str]:
        epsilon = 2.0 ** (1 - self.digits)
        return {
            "RADIX": "2",
            "DIGITS": str(self.digits),
            "MINEXPONENT": str(self.min_exponent),
            "MAXEXPONENT": str(self.max_exponent),
            "EPSILON": self.literal(epsilon),
            "TINY": self.literal(2.0 ** (self.min_exponent - 1)),
            "HUGE": self.literal((2 - epsilon) * 2.0 ** (self.max_exponent - 1)),
        }

    def constants(self) -> dict[str, str]:
        """Returns the constants of la_constants.f90, which the free-form routines of BLAS repeat."""
        low, high, digits = self.min_exponent, self.max_exponent, self.digits
        exponents = {"HALF": -1, "ONE": 0, "TWO": 1, "SAFMIN": low - 1, "SAFMAX": 1 - low, "RTMIN": (low - 1) // 2}
        exponents |= {"TSML": low // 2, "TBIG": (high - digits + 1) // 2}
        exponents |= {"SSML": -((low - digits) // 2), "SBIG": -((high + digits) // 2)}
        zero = self.literal(0)
        powers = {name: self.literal(2.0**exponent) for name, exponent in exponents.items()}
        return powers | {"ZERO": zero, "CZERO": f"({zero},{zero})", "MAXN": self.inquiries()["HUGE"]}


SINGLE = RealKind(4, 24, -125, 128)
DOUBLE = RealKind(8, 53, -1021, 1024)


def statements(source: str, is_free_form: bool) -> str:
    """Removes comments, blanks, continuations and the code for OpenMP."""
    lines = source.upper().splitlines()
    if not is_free_form:
        lines = [line[:72] for line in lines if line[:1] not in "*C"]
        lines = ["&" + line[6:] if line[:5].isspace() and line[5:6] not in " !" else line for line in lines]
    lines = [
        re.sub(r"('[^']*')|!.*| ", r"\1", line) if "'" in line or "!" in line else line.replace(" ", "")
        for line in lines
    ]
    text = "\n".join(filter(None, lines)).replace("\n&", "").replace("&\n", "")
    return re.sub(r"#IFDEFINED\(_OPENMP\)[^#]*(?:#ELSE\n([^#]*))?#ENDIF\n", r"\1", text) + "\n"


def lower_kinds(text: str, kind: RealKind) -> str:
    """Replaces the kind WP, and the constants and functions that depend on it."""
    constants = kind.constants()
    imports = ",".join(re.findall(r"USELA_CONSTANTS,ONLY:(.*)", text))
    names = set(re.findall(r"PARAMETER::(\w+)", text) + re.findall(r"(\w+)(?:=>\w+)?", imports)) - {"WP"}
    text = re.sub(r"\n(USELA_|.*PARAMETER::).*", "", text)
    text = re.sub(r"\w+", lambda word: constants[word[0]] if word[0] in names else word[0], text)
    text = re.sub(r"LA_ISNAN\((\w+)\)", r"(\1.NE.\1)", text)
    if kind == SINGLE:
        return text.replace("(WP)", "")
    text = text.replace("REAL(WP)", "DOUBLEPRECISION").replace("COMPLEX(WP)", "DOUBLECOMPLEX")
    return text.replace("REAL(", "DBLE(")


def lower_declarations(text: str) -> str:
    text = text.removeprefix("RECURSIVE").replace("CHARACTER(1)", "CHARACTER")
    text = re.sub(r"\n(IMPLICITNONE|INTRINSIC).*", "", text)
    text = re.sub(r"\nEND(SUBROUTINE|FUNCTION).*", "\nEND", text)
    return re.sub(r",(INTENT\(\w+\)|EXTERNAL)::", "", text).replace("::", "")


def lower_intrinsics(text: str, kind: RealKind) -> str:
    text = text.replace("AIMAG(", "IMAG(")
    if kind == DOUBLE:
        # Some routines round the size of their workspace to single precision, and would then reject it as too small.
        text = text.replace("WORK(1)=REAL(", "WORK(1)=DBLE(")
    for name, value in kind.inquiries().items():
        text = re.sub(name + r"\((ZERO|0\.0[DE]\+0)\)", value, text)
    for name in ("CEILING", "EXPONENT"):
        text = re.sub(f"{name}({ARGUMENTS})", rf"I{name}(DBLE\1)", text)
    maxloc = "MAXLOCD" if kind == DOUBLE else "MAXLOCR"
    text = re.sub(rf"MAXVAL\((\w+)\({SECTION}\)\)", r"\1(\2-1+MAXLOC(\1(\2:\3),1))", text)
    return re.sub(r"MAXLOC\((\w+)\((.+):(.+)\),1\)", maxloc + r"(\1(\2),\3-(\2)+1)", text)


def section_loops(match: re.Match[str]) -> str:
    """Turns an assignment to an array section into loops. They count down, because some read their first element."""
    condition, target, value = match.groups()
    bounds = {f"ISECTION{axis}": section for axis, section in enumerate(re.findall(SECTION, target))}
    indices = itertools.cycle(bounds)
    statement = re.sub(SECTION, lambda section: f"{section[1]}+{next(indices)}", f"{target}={value}")
    for index, (first, last) in bounds.items():
        statement = f"DO{index}={last}-({first}),0,-1\n{statement}\nENDDO"
    return f"\n{condition}THEN\n{statement}\nENDIF" if condition else f"\n{statement}"


def lower(text: str, kind: RealKind) -> str:
    """Lowers statements. `finish` completes that in the output of f2c."""
    if "(WP)" in text:
        text = lower_kinds(text, kind)
    text = lower_intrinsics(lower_declarations(text), kind)
    text = re.sub(r"\nH=(B\(.*:)", r"\nH(1:2,1:3)=\1", text)
    text = re.sub(r"\n(IF\(\w+\))?((?:[IR]?WORK|[AHSZ])\([^()\n]*:[^()\n]*\))=(.*)", section_loops, text)
    text = re.sub(r"([\n)])(EXIT|CYCLE)(?=\n)", r"\1CALLLOOP\2", text)
    return text.replace("WNRM(MAX(M,N))", "WNRM(1)")


def finish(code: str) -> str:
    """Replaces the placeholders for what C can express: EXIT, CYCLE and the automatic array of xTRSYL3."""
    code = code.replace("loopexit_();", "break;").replace("loopcycle_();", "continue;")
    return code.replace("wnrm[1]", "wnrm[max(1, max(*m, *n))]", 1)


def fixed_form(text: str) -> str:
    lines = []
    for line in text.splitlines():
        body = line.lstrip("0123456789")
        lines.append(line.removesuffix(body).ljust(6) + body[:66])
        lines += ["     $" + body[start : start + 66] for start in range(66, len(body), 66)]
    return "\n".join(lines) + "\n"
