# shellcheck shell=bash
# CMake and pkg-config find the libraries, which work in C, in C++ with threads, and in a shared library.
cat >solve.c <<'END'
#include <cblas.h>
#include <lapacke.h>
#include <stdio.h>

int solve(void)
{
    enum { N = 80 };
    static double a[N * N], square[N * N], b[N];
    int pivots[N];
    for (int i = 0; i < N * N; i++) a[i] = i * i % 101 / 50.0 - 1 + 9 * (i % (N + 1) == 0), b[i % N] = i;
    cblas_dgemm(CblasRowMajor, CblasNoTrans, CblasTrans, N, N, N, 1, a, N, a, N, 0, square, N);
    int info = LAPACKE_dgesv(LAPACK_ROW_MAJOR, N, 1, square, N, pivots, b, 1);
    printf("%d %.6g %d\n", info, cblas_dnrm2(N, b, 1), (int)cblas_idamax(N, b, 1));
    return info;
}
END
echo 'int solve(void); int main(void) { return solve(); }' >main.c
cat >CMakeLists.txt <<'END'
cmake_minimum_required(VERSION 3.18)
project(solve C)
find_package(BLAS REQUIRED)
find_package(LAPACK REQUIRED)
find_library(LAPACKE lapacke REQUIRED)
find_path(HEADERS lapacke.h REQUIRED)
add_executable(solve main.c solve.c)
target_link_libraries(solve ${LAPACKE} LAPACK::LAPACK BLAS::BLAS)
END
flags=$(
    # shellcheck source=/dev/null
    if [ -n "$SDK" ]; then source "$SDK/activate"; fi
    cmake -B out >&2 && cmake --build out >&2 && pkg-config --cflags --libs lapacke blas
)
run out/solve
read -ra options <<<"$flags"
FAASM_CC_THREADS=yes "$CXX" -pthread -x c++ main.c solve.c "${options[@]}" 2>&1
run a.out
"$CC" -fPIC -shared solve.c -llapacke -lblas -o libsolve.so 2>&1
"$CC" main.c -L. -lsolve -Wl,-rpath,. 2>&1
if [ -z "$SDK" ]; then exec ./a.out; fi
export FAASM_DATA_DIR=$PWD/../cluster
trap '"$FAASM" cluster down >&2' EXIT
"$FAASM" cluster up --nodes 1 --no-web >&2
"$SDK/bin/mpirun" -n 1 ./a.out
