# shellcheck shell=bash
# Sourced by faasm-fc and faasm-mpifort, after find-faasm.sh.

# usage: run_fortran FAASM COMMAND ARGS...
# When CMake links C objects with the Fortran compiler, it adds the system libraries that it saw in the C compiler's
# verbose output. They are removed, because the driver chooses the variants that the program needs.
run_fortran() {
    local faasm=$1 command=$2 word kept=()
    shift 2
    if [ $# -eq 0 ]; then
        "$faasm" "$command" --help >&2
        exit 2
    fi
    [[ " $* " == *" -lwasi-emulated-signal "* ]] || exec "$faasm" "$command" "$@"
    for word in "$@"; do
        case $word in
        -lwasi-emulated-* | -lc-printscan-long-double | -lc | -L*/lib/wasm32-wasi* | -L*/lib/wasm32-unknown-wasi*) ;;
        *) kept+=("$word") ;;
        esac
    done
    exec "$faasm" "$command" "${kept[@]}"
}
