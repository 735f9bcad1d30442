// Lists the extension modules of numpy and mpi4py, which the launcher registers as built-in modules.
#include <Python.h>

#define FOR_EACH_MODULE(X) \
    X("numpy._core", _multiarray_umath) \
    X("numpy.fft", _pocketfft_umath) \
    X("numpy.linalg", _umath_linalg) \
    X("numpy.linalg", lapack_lite) \
    X("numpy.random", _bounded_integers) \
    X("numpy.random", _common) \
    X("numpy.random", _generator) \
    X("numpy.random", _mt19937) \
    X("numpy.random", _pcg64) \
    X("numpy.random", _philox) \
    X("numpy.random", _sfc64) \
    X("numpy.random", bit_generator) \
    X("numpy.random", mtrand) \
    X("mpi4py", MPI)

#define DECLARATION(package, name) PyObject *PyInit_##name(void);
#define ENTRY(package, name) {package "." #name, PyInit_##name},

FOR_EACH_MODULE(DECLARATION)

struct _inittab faasm_extra_modules[] = {FOR_EACH_MODULE(ENTRY){NULL, NULL}};
