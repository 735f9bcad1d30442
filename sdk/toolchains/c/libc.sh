#!/usr/bin/env bash
# Builds wasi-libc, with and without threads. The functions run in its source directory. Sourced by build, never run.
# shellcheck disable=SC2154 # shares its variables with build
set -euo pipefail

readonly top=libc-top-half bottom=libc-bottom-half musl=libc-top-half/musl
readonly libc_options=(-fno-trapping-math -DBULK_MEMORY_THRESHOLD=32 "-I$bottom/cloudlibc/src")
readonly musl_options=("${libc_options[@]}" "-I$musl"/{src/include,src/internal,arch/wasm32,arch/generic}
    "-I$top/headers/private")
# These sources are the same with and without threads.
readonly math_pattern='/(src|sources)/(math|complex)/'
# With threads, the SDK has the pthreads functions, malloc and signals, and thread.c connects the libc to them.
readonly replaced_pattern='/src/thread/common/|/(__init_tls|reallocarray)\.c$'

install_libc_headers() {
    local include=$sysroot/include/$architecture-wasip1 omitted directory
    omitted=$(cmake_list $top 'list(REMOVE_ITEM globbed_headers')
    mkdir -p "$include"
    for directory in $bottom/headers/public $musl/{include,arch/generic,arch/wasm32}; do
        find "$directory" -name '*.h' | grep -vxF "$omitted" | grep -vE '/arch/[^/]+/[^/]+$|/netdb\.h|__generated_wasip' |
            cut -c $((${#directory} + 2))- | (cd "$directory" && xargs cp --parents -t "$include")
    done
    cp fts/musl-fts/fts.h "$include"
    sed -f $musl/tools/mkalltypes.sed $musl/{arch/wasm32/bits,include}/alltypes.h.in >"$include/bits/alltypes.h"
    awk '$1 != "#cmakedefine" { print } $2 == "__wasip1__" { print "#define", $2 }' \
        $bottom/headers/public/wasi/version.h.in >"$include/wasi/version.h"
}

top_half_sources() {
    local omitted pattern
    omitted=$(cmake_list $top 'list(REMOVE_ITEM globbed_sources')
    cmake_list $top 'set(top_half_sources'
    echo $musl/src/internal/floatscan.c
    cmake_list $top 'file(GLOB globbed_sources' | while read -r pattern; do compgen -G "$pattern"; done |
        grep -vxF "$omitted"
}

bottom_half_sources() {
    cmake_list $bottom 'set(bottom_half_sources'
    # The first addition is the one for WASI preview 1.
    cmake_list $bottom '  list(APPEND bottom_half_sources'
}

# build_libc_variant NAME DIRECTORY EXCLUDED_PATTERN OPTION... builds the libraries that both variants have.
build_libc_variant() {
    local name=$1 directory=$2 excluded=$3 library
    shift 3
    top_half_sources | grep -vE "$excluded" | compile "$name/c" "$@" "${musl_options[@]}"
    bottom_half_sources | grep -vE "$excluded" |
        compile "$name/c" "$@" "-I$bottom"/{cloudlibc/src/include,headers/private} "${musl_options[@]}"
    compile "$name/c" "$@" -Ifts{,/musl-fts} "${musl_options[@]}" <<<fts/musl-fts/fts.c
    archive "$directory/libc.a" "$name/c" math

    printf '%s\n' $musl/src/{signal/psignal,string/strsignal}.c |
        compile "$name/signal" "$@" -D_WASI_EMULATED_SIGNAL "${musl_options[@]}"
    for library in process-clocks mman getpid; do
        printf '%s\n' "$bottom/${library#process-}"/*.c | compile "$name/$library" "$@" "${musl_options[@]}"
    done
    for library in signal process-clocks mman getpid; do
        archive "$directory/libwasi-emulated-$library.a" "$name/$library"
    done
}

build_plain_libc() {
    local options=(-mthread-model single) name
    printf '%s\n' $musl/src/thread/single-threaded/*.c | compile plain/c "${options[@]}" "${musl_options[@]}"
    compile plain/c "${options[@]}" "${libc_options[@]}" -Idlmalloc/include <<<dlmalloc/src/dlmalloc.c
    compile plain/signal "${options[@]}" "${libc_options[@]}" <<<$bottom/signal/signal.c
    build_libc_variant plain "$plain" "$math_pattern" "${options[@]}"

    compile dl "${musl_options[@]}" <<<$musl/src/misc/dl.c
    compile setjmp "${musl_options[@]}" -mllvm -wasm-enable-sjlj <<<$musl/src/setjmp/wasm32/rt.c
    for name in dl setjmp; do archive "$plain/lib$name.a" $name; done
    # Programs name these libraries, whose functions are all in libc.a.
    for name in crypt m pthread resolv rt util xnet c-printscan-{long-double,no-floating-point}; do
        archive "$plain/lib$name.a"
    done
    for name in crt1-{command,reactor}; do
        clang-22 "${target_options[@]}" -fPIC -fvisibility=default -c "$bottom/crt/$name.c" -o "$plain/$name.o"
    done
    cp "$plain/crt1-command.o" "$plain/crt1.o"
}

build_threaded_libc() {
    cp "$recipe/thread.c" .
    printf '%s\n' thread.c $musl/src/{thread/wasi-threads/__lock,stdio/{__lock,flock,ftrylock,funlock}file}.c |
        compile threaded/c -pthread "${musl_options[@]}"
    build_libc_variant threaded "$threaded" "$math_pattern|$replaced_pattern" -pthread
}

# The libc casts each address and size to 32 bits before it calls WASI. The compiler driver narrows them instead, with
# a check.
widen_wasi_arguments() {
    sed -i -E 's/int32_t (arg[0-9])/intptr_t \1/g; s/\(int32_t\)/(intptr_t)/g' $bottom/sources/__wasilibc_real.c
}

build_libc() {
    if [ "$abi" = lp64 ]; then widen_wasi_arguments; fi
    install_libc_headers
    { top_half_sources && bottom_half_sources; } | grep -E "$math_pattern" | build_math
    build_plain_libc
    build_threaded_libc
}
