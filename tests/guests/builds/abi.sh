# shellcheck shell=bash
# A CMake build tree keeps the ABI with which it was configured, and configure detects the selected one.
cat >main.c <<'END'
#include <stdio.h>
int main(void) { printf("%d %zu\n", SIZEOF_LONG, sizeof(long)); }
END
cat >CMakeLists.txt <<'END'
cmake_minimum_required(VERSION 3.18)
project(widths C)
include(CheckTypeSize)
check_type_size(long SIZEOF_LONG)
add_executable(main main.c)
target_compile_definitions(main PRIVATE SIZEOF_LONG=${SIZEOF_LONG})
END
cat >configure.ac <<'END'
AC_INIT([widths], [1])
AC_CHECK_SIZEOF([long])
AC_CONFIG_FILES([Makefile])
AC_OUTPUT
END
printf 'main: main.c\n\t@CC@ @DEFS@ main.c -o main\n' >Makefile.in
autoconf
(
    export FAASM_ABI=lp64
    # shellcheck source=/dev/null
    if [ -n "$SDK" ]; then source "$SDK/activate"; fi
    cmake -B build -DCMAKE_C_FLAGS=-O1
    ./configure
    make
) >&2
FAASM_ABI='' cmake --build build >&2
if [ -n "$SDK" ]; then
    if cmake -B build -DFAASM_ABI=ilp32 >changed 2>&1; then exit 1; fi
    grep -q 'This build directory is for lp64' changed
fi
run build/main
run main
