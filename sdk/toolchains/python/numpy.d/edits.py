"""Adapts the sources of numpy and mpi4py to Faasm.

usage: edits.py DIRECTORY

DIRECTORY contains the unpacked projects as `numpy` and `mpi4py`. Each edit states how often its pattern occurs, so that
a new version of a project cannot silently invalidate one.
"""

import re
import sys
from pathlib import Path

CORE = "numpy/numpy/_core"
ARRAY = f"{CORE}/src/multiarray"
UFUNC = f"{CORE}/src/umath"
RANDOM = "numpy/numpy/random"
LAPACK = "numpy/numpy/linalg/lapack_lite"

INDEX_CHECK = """
static int
are_valid_indices(PyArrayObject *array, PyArray_Descr *target)
{
    if (target->type_num != NPY_INTP || !PyArray_ISSIGNED(array)) {
        return 0;
    }
    PyArrayObject *wide = (PyArrayObject *)PyArray_FromArray(
            array, PyArray_DescrFromType(NPY_INT64), NPY_ARRAY_CARRAY_RO);
    if (wide == NULL) {
        return 0;
    }
    const npy_int64 *values = PyArray_DATA(wide);
    npy_intp remaining = PyArray_SIZE(wide);
    while (remaining > 0 && values[remaining - 1] == (npy_intp)values[remaining - 1]) {
        remaining--;
    }
    Py_DECREF(wide);
    return remaining == 0;
}
"""

STATUS_FLAGS = """
static _Thread_local int raised_flags;
#define fetestexcept(flags) (raised_flags & (flags))
#define feclearexcept(flags) (raised_flags &= ~(flags))
#define feraiseexcept(flags) (raised_flags |= (flags))
"""

KEY_ADDRESS = """\
    def _key_address(self):
        return <size_t>&self.rng_state.key[0]

"""

RECORD_JUMP = """\
        from numpy.random._reseed import record_jump
        record_jump(self, bit_generator)
"""

WIDE_LONG = """\
        if m.buf.view.itemsize == 8:
            if m.type.ob_mpi == MPI_LONG:
                m.type = __LONG_LONG__
            elif m.type.ob_mpi == MPI_UNSIGNED_LONG:
                m.type = __UNSIGNED_LONG_LONG__
"""


def edit(file: str, pattern: str, replacement: str, count: int = 1) -> None:
    """Replaces all matches of a regular expression, of which there must be `count`."""
    path = Path(sys.argv[1], file)
    text, found = re.subn(pattern, replacement, path.read_text(encoding="utf-8"), flags=re.MULTILINE)
    if found != count:
        sys.exit(f"{file}: expected {count} matches of {pattern!r}, found {found}")
    path.write_text(text, encoding="utf-8")


def widen_default_integer() -> None:
    """Makes int64 the default integer, as on 64-bit Linux. Otherwise `np.arange(10**5).sum()` would overflow.

    numpy uses `intp` both as the default integer and as the type of indices. Indices keep their 32 bits.
    """
    edit(f"{ARRAY}/abstractdtypes.c", r"\(NPY_INTP\)", "(NPY_INT64)", 2)
    edit(f"{ARRAY}/abstractdtypes.c", r"PyArray_IntpDType", "PyArray_Int64DType", 2)
    for file in ("convert_datatype.c", "ctors.c", "descriptor.c"):
        edit(f"{ARRAY}/{file}", r"FromType\(NPY_INTP\)", "FromType(NPY_INT64)")
    edit(f"{ARRAY}/multiarraymodule.c", r"NPY_DEFAULT_INT", "NPY_INT64")
    ufuncs = f"{UFUNC}/ufunc_object.c"
    edit(ufuncs, r"!= NPY_LONG\)", "!= NPY_INT64)")
    edit(ufuncs, r"typenum = NPY_(U?)INTP;", r"typenum = NPY_\1INT64;", 3)
    edit(ufuncs, r"(ITEMSIZE\(arr\) < sizeof)\(npy_intp\)", r"\1(npy_int64)")
    edit(ufuncs, r"\*\(npy_intp \*\)in = val", "*(npy_int64 *)in = val")
    edit(ufuncs, r"( (?:dt|descr) = PyArray_DescrFromType)\(NPY_INTP\)", r"\1(NPY_INT64)", 2)
    edit(f"{CORE}/_type_aliases.py", r'": "(u?)intp"', r'": "\1int64"', 2)
    edit("numpy/numpy/_array_api_info.py", r'("integral": dtype)\(intp\)', r"\1(int)")
    edit("numpy/numpy/lib/_histograms_impl.py", r"np\.int_: np\.uint,", "np.long: np.ulong,")
    # `repeat`, `put`, `choose` and others require a safe cast to `intp`, which int64 arrays would now fail.
    edit(f"{ARRAY}/ctors.c", r"^/\*NUMPY_API\n(?:(?!\*/).*\n){1,6}NPY_NO_EXPORT PyObject \*\nPyArray_FromArray\(",
         INDEX_CHECK + r"\n\g<0>")
    edit(f"{ARRAY}/ctors.c", r"!PyArray_CanCastArrayTo\(arr, newtype, casting\)",
         r"\g<0> && !are_valid_indices(arr, newtype)")


def widen_legacy_random() -> None:
    """Gives `RandomState` the integers that it has on 64-bit Linux, where they are of the C type `long`.

    The legacy copy of the distributions then equals the other one, with whose symbols it would collide.
    """
    edit(f"{RANDOM}/meson.build", r"'-DNP_RANDOM_LEGACY=1'", "")
    edit(f"{RANDOM}/meson.build", r"(mtrand\.pyx'\),\n).*distributions\.c',\n", r"\1")
    legacy = f"{RANDOM}/mtrand.pyx"
    edit(legacy, r"(?:(?<=<)|(?<=cdef )|(?<=, ))long\b", "int64_t", 11)
    edit(legacy, r"""np\.long\b|'l'|(?<=np\.dtype\()"long\"""", "np.int64", 10)
    edit(legacy, r"np\.npy_intp(?= _in\b|\*>np\.PyArray_MultiIter_DATA)", "int64_t", 2)
    edit(legacy, r"np\.NPY_INTP", "np.NPY_INT64")
    edit(f"{RANDOM}/_common.pyx", r"long LONG_MAX\b", 'long long LONG_MAX "LLONG_MAX"')
    edit(f"{RANDOM}/_common.pyx", r"iinfo\('l'\)", "iinfo('int64')", 2)
    edit(f"{RANDOM}/src/legacy/legacy-distributions.c", r"\blong(?= i =| legacy_| result|\))", "int64_t", 5)
    edit(f"{RANDOM}/src/distributions/distributions.c", r"^#if ULONG_MAX <= .*", "#if 0", 2)


def support_snapshots() -> None:
    """Lets reseed.py find the generators that were seeded by the system, and the state of the global one."""
    twister = f"{RANDOM}/_mt19937.pyx"
    edit(twister, r"self\._seed_seq = None$", "self._seed_seq = seed if isinstance(seed, SeedSequence) else None")
    edit(twister, r"^    def _legacy_seeding\(", KEY_ADDRESS + r"\g<0>")
    for file, count in (("_mt19937.pyx", 1), ("_pcg64.pyx", 2), ("_philox.pyx", 1)):
        edit(f"{RANDOM}/{file}", r"^        return bit_generator$", RECORD_JUMP + r"\g<0>", count)
    edit(f"{RANDOM}/__init__.py", r"^from \. import .*_pickle$", "from . import _reseed  # must come first\n\\g<0>")


def accelerate() -> None:
    """Enables vector instructions and blas.cpp."""
    # numpy has no vector loops for WebAssembly. These of its SSE2 loops translate to few instructions.
    for file in (
        f"{UFUNC}/loops_arithm_fp.dispatch.c.src",
        f"{UFUNC}/loops_comparison.dispatch.c.src",
        f"{UFUNC}/loops_minmax.dispatch.c.src",
        f"{ARRAY}/argfunc.dispatch.c.src",
        f"{ARRAY}/einsum_sumprod.c.src",
    ):
        edit(file, r"^#define NPY_NO_DEPRECATED_API .*", r'\g<0>\n#include "../../faasm/sse2.h"')
    edit(f"{UFUNC}/loops_minmax.dispatch.c.src", r"^#ifdef NPY_HAVE_SSE2$", "#if 0")  # The scalar variants.
    edit(f"{CORE}/meson.build", r"^if have_blas$", "if true")
    edit(f"{CORE}/meson.build", r".*python_xerbla\.c.*\n", "")
    edit(f"{LAPACK}/f2c_blas.c", r"int ([sdcz]gemm_)\(char \*transa", r"int replaced_\1(char *transa", 4)
    # f2c makes all local variables static, which keeps them out of registers. No BLAS routine relies on that.
    edit(f"{LAPACK}/f2c_blas.c", r"^    static ", "    ", 222)


def main() -> None:
    """Applies all edits."""
    widen_default_integer()
    widen_legacy_random()
    support_snapshots()
    accelerate()
    # WebAssembly has no floating-point status flags. numpy also uses them to report errors of integer arithmetic.
    edit(f"{CORE}/src/npymath/ieee754.c.src", r"^#  include <fenv\.h>$", r"\g<0>" + STATUS_FLAGS)
    # Reusing temporary arrays needs `dladdr`, with which a module can load libraries and compiles far more slowly.
    edit(f"{ARRAY}/temp_elide.c", r"^#if .*HAVE_BACKTRACE.*", "#if 0")
    # `_umath_linalg` already contains these sources.
    edit("numpy/numpy/linalg/meson.build", r"(lapack_litemodule\.c',\n).*\n.*lapack_lite_sources,\n", r"\1")
    # Programs for 64-bit Linux describe int64 arrays as MPI.LONG, which has 32 bits here.
    edit("mpi4py/src/mpi4py/MPI.src/msgbuffer.pxi", r"^    if o_type is not None:\n.*asdatatype\(o_type\)\n",
         r"\g<0>" + WIDE_LONG)


if __name__ == "__main__":
    main()
