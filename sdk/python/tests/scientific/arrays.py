"""Computes results with all parts of numpy.

Without arguments, prints them as a pickle in Base64. With --compare, reads such a pickle and fails if it differs.
"""

import array
import base64
import io
import itertools
import pickle
import sys
import warnings
from collections.abc import Iterator
from typing import Any

import numpy as np

Results = Iterator[tuple[str, Any]]
FLOATS = ("float32", "float64", "complex64", "complex128")
REALS = ("int8", "uint8", "int16", "uint16", "int32", "uint32", "int64", "uint64", "float32", "float64")


def sample(dtype: str, *shape: int) -> Any:
    """Returns reproducible values of a type."""
    rng = np.random.default_rng(shape)
    if np.dtype(dtype).kind in "iu":
        return rng.integers(np.iinfo(dtype).min, np.iinfo(dtype).max, shape, dtype, endpoint=True)
    values = rng.normal(size=shape)
    return (values + 1j * rng.normal(size=shape) if "complex" in dtype else values).astype(dtype)


def integers() -> Results:
    """The default integer has 64 bits, and arrays of it are accepted as indices."""
    counts, values = np.array([2, 0, 1]), np.array([30, 10, 20])
    yield "sum", np.arange(10**5).sum()
    yield "square", np.arange(10**5)[-3:] ** 2
    yield "defaults", [np.array(1), np.zeros(2, int), np.zeros(2, "int"), np.full(2, 7), np.int_(1), np.uint(1)]
    yield "reductions", [sample(dtype, 99).cumsum() for dtype in REALS] + [np.ones(3, bool).sum(), np.prod([2**20] * 3)]
    yield "scalars", [np.add(2**31 - 1, 1), np.negative(-(2**31)), np.True_ + 2**40]
    yield "text", [repr(np.arange(3)), repr(np.int64(3)), repr(np.arange(3, dtype=np.int32))]
    yield "repeat", values.repeat(counts)
    yield "choose", np.choose(counts, [values, values + 1, values + 2])
    yield "reduceat", np.add.reduceat(values, np.array([0, 2]))
    yield "sorter", int(np.searchsorted(values, 25, sorter=np.array([1, 2, 0])))
    yield "take", [values.take(counts), values[counts], values.flat[counts], np.partition(values, counts)]
    yield "insert", [np.insert(values, counts, 5), np.delete(values, counts[:2]), np.pad(values, counts[:2])]
    values.put(counts, [1, 2, 3])
    np.add.at(values, counts, 2**40)
    yield "put", values
    yield "counts", [np.bincount(counts).tolist(), np.histogram(sample("int32", 99))[0].tolist()]
    yield "unique", [part.tolist() for part in np.unique(sample("int8", 999), return_counts=True)]
    yield "hashed", np.sort(np.unique(sample("int8", 999), sorted=False))


def conversions() -> Results:
    """Floats that do not fit an integer type wrap around or warn, as on x86-64."""
    values = (-1.5, 2.5, 300, 7e4, -(2.0**31), 2.0**31, -3e9, 5e9, 2.0**63, 1e19, -1e19, 2e19, np.nan, np.inf, -np.inf)
    for source, target, value in itertools.product(("float16", *FLOATS), REALS[:8], values):
        number = np.array([value], source)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            yield f"{source} {value} to {target}", [number.astype(target), len(caught)]
    yield "image", np.arange(-300, 600, dtype="float32").astype("uint8")


def index_results() -> Results:
    """Indices and counts are int64."""
    values, matrix = sample("uint8", 300), sample("float64", 4, 5)
    yield "squared counts", (np.bincount(np.arange(200_000) % 2) ** 2).sum()
    yield "squared ranks", (np.arange(100_000).argsort() ** 2).sum()
    yield "explicit int32", [np.array([100_000], dtype) ** 2 for dtype in (np.int32, np.intc, "i", "i4")]
    for name, axis in itertools.product(("argsort", "argmax", "argmin", "nanargmax", "count_nonzero"), (None, 0, 1)):
        yield f"{name} {axis}", getattr(np, name)(matrix, axis=axis)
    for name in ("nonzero", "where", "argwhere", "flatnonzero", "lexsort", "triu_indices_from"):
        yield name, getattr(np, name)(matrix > 0)
    yield "argpartition", values.argsort(stable=True).argpartition(np.array([7, 9]))[[7, 9]]
    yield "searches", [np.sort(values).searchsorted(99), np.searchsorted([9, 99], values), np.digitize(values, [99, 9])]
    yield "sets", [*np.unique(values, True, True, True), *np.intersect1d(values, [1, 2, 3], return_indices=True)]
    yield "isin", np.isin(2**40 + np.arange(5), 2**40 + np.arange(2), kind="table")
    yield "histograms", [np.histogram(values, bins)[0] for bins in (7, "auto", [0, 9, 300])]
    yield "weighted", [np.histogram(values, weights=np.arange(300))[0], np.histogram2d(*matrix[:2])[0]]
    yield "grids", [np.indices((2, 3)), *np.ix_([True], []), *np.diag_indices(2), np.bincount([], minlength=2)]
    shape = (10**6,) * 3
    for order in "CF":
        flat = np.ravel_multi_index(([5, 999_999], [6, 2**40], [7, -1]), shape, "wrap", order)
        yield f"ravel {order}", [flat, *np.unravel_index(flat, shape, order), *np.unravel_index(2**50, shape, order)]
    masked = np.ma.masked_less(matrix, 0)
    yield "masked indices", [masked.count(), masked.count(0), masked.argmax(1), masked.argsort(1, kind="stable")]
    for words in (np.array(["banana", "", "an"], dtype) for dtype in "SUT"):
        found = [getattr(np.strings, name)(words, words[2]) for name in ("find", "rfind", "count")]
        yield f"positions {words.dtype}", [*found, np.strings.str_len(words), words.argsort()]
        edited = [np.strings.slice(words, 1, 2**32), np.strings.slice(words, None, None, -1)]
        edited += [np.strings.expandtabs(words), np.strings.zfill(words, 4), *np.strings.partition(words, words[2:])]
        yield f"edited {words.dtype}", [part.tolist() for part in edited]
    yield "multinomials", np.random.default_rng(1).multinomial([5, 50], [[0.1, 0.9], [0.8, 0.2]])


def index_arguments() -> Results:
    """Indices of any width and layout are accepted, and type codes mean the same as in the standard library."""
    matrix = sample("float64", 4, 5)
    for dtype in ("int32", "uint32", "int64", ">i8"):
        rows = np.array([[3, 0, 1], [2, 2, 0]], dtype)
        yield f"indexing {dtype}", [matrix[rows], matrix[rows.T, 1], matrix[:, rows[:, ::-2]], matrix.take(rows.T)]
        yield f"out {dtype}", matrix.argmax(0, out=np.full(5, np.iinfo(dtype).max, dtype)).tolist()
    yield "along", np.take_along_axis(matrix, matrix.argsort(), 1)
    aliases = (np.intp, np.uintp, np.long, np.ulong, "intp", "long", *"lLnNpP")
    yield "aliases", [np.array([100_000], dtype) ** 2 for dtype in aliases]
    longs = array.array("l", [1, -(2**40)])
    yield "longs", [np.asarray(longs), np.frombuffer(longs, int), np.frombuffer(longs, "l")]
    for original in (sample(dtype, 3) for dtype in REALS):
        copies = [np.asarray(original.data), original.astype(original.dtype.char), original.data.tolist()]
        yield f"buffer {original.dtype}", copies


def elementwise() -> Results:
    """The vectorised loops, with every remainder of the vector length, special values and strides."""
    binary = (np.add, np.subtract, np.multiply, np.divide, np.maximum, np.fmin, np.less, np.greater_equal, np.equal)
    for dtype, length in itertools.product(REALS, (1, 2, 3, 7, 33, 150)):
        a, b = sample(dtype, 2, length)
        b[::3] = a[::3]
        yield f"extrema {dtype} {length}", [a.max(), a.min(), int(a.argmax()), int(a.argmin()), np.sort(a)]
        if "float" in dtype:
            a[length // 2], b[-1] = np.nan, np.inf
            yield f"nan {dtype} {length}", [a.max(), np.nanmin(b), int(a.argmax()), int(a.argmin())]
        for function in binary:
            results = [function(a, b), function(a, b[0]), function(a[0], b), function(a[::2], b[::-2])]
            yield f"{function.__name__} {dtype} {length}", results
    unary = ("sqrt", "exp", "log", "sin", "cos", "tanh", "arctan", "abs", "square", "rint")
    for dtype, name in itertools.product(FLOATS, unary):
        yield f"{name} {dtype}", getattr(np, name)(sample(dtype, 37))
    flags = sample("int8", 2, 150) > 0
    yield "logic", [flags[0] & flags[1], flags[0] | flags[1], ~flags, flags.any(0), flags.all(0), flags.all()]
    yield "half", sample("float64", 37).astype(np.float16) * np.float16(3)


def long_doubles() -> Results:
    """Their format depends on the platform, so results are compared as text, with more digits than a double has."""
    x = np.longdouble("0.7")
    names = ("exp", "expm1", "log", "log2", "sin", "tan", "arccos", "sinh", "arctanh", "cbrt", "sqrt")
    values = [getattr(np, name)(x) for name in names]
    values += [np.exp(np.longdouble(1000)), np.log(np.longdouble("1e4000")), np.exp(x + 1j).imag, np.sqrt(x + 1j).real]
    yield "long double", [np.format_float_scientific(value, 16, unique=False) for value in values]
    yield "long double power", int(np.longdouble(3) ** 39)


def products() -> Results:
    """Matrix products of sizes that the guest and the host compute, in all layouts."""
    shapes = ((1, 1, 1), (3, 2, 4), (1, 40, 9), (9, 40, 1), (9, 1, 40), (13, 17, 11), (201, 197, 6), (6, 197, 201))
    for dtype, (rows, depth, columns) in itertools.product(FLOATS, shapes):
        a, b = sample(dtype, rows, depth), sample(dtype, depth, columns)
        name = f"{dtype} {rows}x{depth}x{columns}"
        for x, y in itertools.product("CF", repeat=2):
            left, right = np.array(a, order=x), np.array(b, order=y)
            out = np.full((rows, columns), np.nan, dtype, order=x)
            yield f"product {name} {x}{y}", [np.matmul(left, right, out=out), left.dot(right)]
            yield f"vector {name} {x}{y}", [left @ right[:, 0], left[0] @ right, left.dot(right[::-1, 0])]
            yield f"conjugate {name} {x}{y}", [np.vecmat(left[0], right), np.vdot(left[0], right[:, 0])]
        yield f"symmetric {name}", [(a @ a.T)[:9], a.T.dot(a)[:9], a.dot(a[0, 0]), a[::2, ::2] @ b[::2, ::2]]
        yield f"einsum {name}", [np.einsum("ij,jk", a, b), np.einsum("ij,ij", a, a), np.einsum("ij->i", a)]


def linear_algebra() -> Results:
    """LAPACK, with a size at which it uses its blocked algorithms."""
    for dtype, size in itertools.product(("float64", "complex128"), (3, 140)):
        a, b = sample(dtype, size, size), sample(dtype, size)
        positive = a @ a.conj().T + np.eye(size)
        name = f"{dtype} {size}"
        yield f"solve {name}", [np.linalg.solve(a, b), np.linalg.inv(a)[0], *np.linalg.slogdet(a)]
        yield f"factor {name}", [np.linalg.cholesky(positive)[-1], abs(np.linalg.qr(a).R[0])]
        yield f"values {name}", [np.linalg.eigh(positive)[0], np.linalg.svd(a).S, np.sort(abs(np.linalg.eig(a)[0]))]
        yield f"least squares {name}", [np.linalg.lstsq(a[:, :2], b)[0], np.linalg.pinv(a)[0]]
    for dtype, size in itertools.product(FLOATS, (8, 97, 360)):
        signal = sample(dtype, size)
        yield f"fft {dtype} {size}", [np.fft.fft(signal), np.fft.irfft(signal), np.fft.rfft(signal.real)]


def random() -> Results:
    """Seeded generators yield the same numbers."""
    generators = {name: getattr(np.random, name)(7) for name in ("MT19937", "PCG64", "PCG64DXSM", "Philox", "SFC64")}
    for name, bits in generators.items():
        yield name, np.random.Generator(bits).integers(2**62, size=5)
    yield "jumped", np.random.PCG64(7).jumped().random_raw(2)
    calls = {
        "normal": (), "gamma": (2,), "beta": (2, 3), "poisson": (1e12,), "binomial": (2**40, 0.3), "zipf": (1.1,),
        "geometric": (1e-12,), "hypergeometric": (50, 60, 20), "logseries": (0.9,), "negative_binomial": (5, 0.4),
        "multinomial": (2**33, [0.2, 0.8]), "choice": (100,), "dirichlet": ([1, 2],),
    }  # fmt: skip
    for source in (np.random.default_rng(7), np.random.RandomState(7)):
        for name, arguments in calls.items():
            yield f"{type(source).__name__}.{name}", getattr(source, name)(*arguments, size=5)
        yield f"{type(source).__name__}.permutation", source.permutation(20)
    np.random.seed(7)
    yield "global", [np.random.randint(10, size=3), np.random.randint(2**32), np.random.binomial([5, 9], 0.5)]


def miscellaneous() -> Results:
    """Other types, files and errors."""
    words = np.array(["alpha", "βeta", ""])
    for strings in (words, words.astype("T")):
        found = [np.strings.find(strings, "a"), np.strings.str_len(strings), np.strings.slice(strings, 1, 3)]
        yield f"strings {strings.dtype}", [part.tolist() for part in found] + [np.strings.multiply(strings, 2).tolist()]
    yield "dates", np.busday_offset(np.arange("2024-02-27", "2024-03-02", dtype="M8[D]"), 3)
    yield "masked", np.ma.masked_less(np.arange(9), 4).mean()
    yield "statistics", [np.percentile(sample("float64", 99), [5, 50]), np.polyfit(range(9), sample("float64", 9), 2)]
    yield "parsed", [np.loadtxt(["1 5000000000"], int), np.genfromtxt(["1,5000000000"], None, delimiter=",")]
    file = io.BytesIO()
    np.savez_compressed(file, values=np.arange(5))
    yield "saved", np.load(io.BytesIO(file.getvalue()))["values"]
    failures = {
        "division": lambda: np.arange(3) // 0,
        "overflow": lambda: np.int64(2**62) * 4,
        "singular": lambda: np.linalg.inv(np.zeros((2, 2))),
        "bounds": lambda: np.arange(3)[np.array([3])],
        "cast": lambda: np.arange(3).repeat(np.ones(3)),
    }
    for name, failure in failures.items():
        try:
            with warnings.catch_warnings(action="ignore"), np.errstate(all="raise"):
                failure()
        except (ArithmeticError, IndexError, TypeError, ValueError) as error:
            yield name, type(error).__name__


def check(name: str, actual: Any, expected: Any) -> None:
    """Compares types and values. Floating-point values may differ by rounding errors."""
    if isinstance(expected, list):
        for index, pair in enumerate(zip(actual, expected, strict=True)):
            check(f"{name} [{index}]", *pair)
    elif np.asarray(expected).dtype.kind in "fc":
        finite = np.abs(np.nan_to_num(expected, posinf=0, neginf=0))
        tolerance = np.finfo(np.asarray(expected).dtype).eps ** 0.7 * finite.max()
        np.testing.assert_allclose(actual, expected, rtol=0, atol=tolerance, err_msg=name, strict=True)
    else:
        np.testing.assert_array_equal(actual, expected, err_msg=name, strict=True)


warnings.simplefilter("ignore", RuntimeWarning)
PARTS = (
    integers, conversions, index_results, index_arguments, elementwise, long_doubles, products, linear_algebra, random,
    miscellaneous,
)  # fmt: skip
results = dict(result for part in PARTS for result in part())
if sys.argv[1:] == ["--compare"]:
    others = pickle.loads(base64.b64decode(sys.stdin.read()))
    assert others.keys() == results.keys(), others.keys() ^ results.keys()
    for key, value in results.items():
        check(key, others[key], value)
else:
    print(base64.b64encode(pickle.dumps(results)).decode())
