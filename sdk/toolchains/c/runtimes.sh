#!/usr/bin/env bash
# Builds compiler-rt, libc++, libc++abi and libunwind. The functions run in LLVM's source directory. Sourced by build,
# never run.
#
# Debian's builds of these libraries for WebAssembly lack threads, exceptions, std::filesystem and profiling.
# shellcheck disable=SC2154 # shares its variables with build
set -euo pipefail

# shellcheck disable=SC2034 # used by build
readonly llvm_directories=(compiler-rt/{include,lib/builtins,lib/profile} libc/{hdr,include,shared,src/__support}
    libcxx/{include,src,vendor,LICENSE.TXT} {libcxxabi,libunwind}/{include,src})
readonly exception_options=(-fwasm-exceptions -mllvm -wasm-use-legacy-eh=false)
readonly cxx_options=(-std=c++23 -nostdinc++ -fvisibility-inlines-hidden -isystem "$sysroot/include/c++/v1"
    -D_LIBCPP_BUILDING_LIBRARY -D_LIBCXXABI_BUILDING_LIBRARY -DLIBCXX_BUILDING_LIBCXXABI
    -D_LIBCPP_REMOVE_TRANSITIVE_INCLUDES -DLIBC_NAMESPACE=__llvm_libc_common_utils
    -I{libcxx/src,libc,libcxxabi/include,libunwind/include})

build_compiler_runtime() {
    local directory=$resource/lib/$architecture-unknown-wasip1
    { cmake_list compiler-rt/lib/builtins 'set(GENERIC_SOURCES' &&
        cmake_list compiler-rt/lib/builtins 'set(GENERIC_TF_SOURCES' &&
        echo compiler-rt/lib/builtins/clear_cache.c; } |
        compile builtins -fno-builtin -DVISIBILITY_HIDDEN
    archive "$directory/libclang_rt.builtins.a" builtins
    # Calling a function for errno keeps thread-local data out of the objects, so that they suit both libcs.
    printf '%s\n' compiler-rt/lib/profile/{{GCDA,Instr}Profiling*.c,InstrProfilingRuntime.cpp} |
        compile profile -matomics -fno-exceptions -Icompiler-rt/include -include "$recipe/errno_function.h" \
            -D_WASI_EMULATED_{MMAN,GETPID} -DCOMPILER_RT_HAS_{ATOMICS,UNAME}=1
    archive "$directory/libclang_rt.profile.a" profile
}

install_cxx_headers() {
    local include=$sysroot/include/c++/v1
    mkdir -p "$include"
    cp -R {libcxx,libcxxabi}/include/. "$include"
    rm "$include"/{CMakeLists.txt,*.in}
    cp "$recipe/libcxx_config.h" "$include/__config_site"
    cp libcxx/vendor/llvm/default_assertion_handler.in "$include/__assertion_handler"
}

# compile_twice SOURCE THREADED_OBJECT PLAIN_OBJECT OPTION... parses and optimizes a source once, which takes most of
# the time, and generates code twice. Without the feature `atomics`, LLVM turns atomic operations and thread-local
# variables into ordinary ones.
compile_twice() {
    local source=$1 threaded_object=$2 plain_object=$3 ir=$2.ll generate=(-Xclang -disable-llvm-passes -c -x ir)
    shift 3
    mkdir -p "${threaded_object%/*}"
    clang-22 "$@" -pthread -S -emit-llvm "$source" -o "$ir"
    clang-22 "$@" -pthread "${generate[@]}" "$ir" -o "$threaded_object"
    # The instructions for waiting have no ordinary form.
    if grep -qF llvm.wasm.memory.atomic "$ir"; then
        clang-22 "$@" -c "$source" -o "$plain_object"
    else
        sed '/^attributes /s/+atomics,//' "$ir" | clang-22 "$@" "${generate[@]}" - -o "$plain_object"
    fi
    rm "$ir"
}

# build_cxx_library PATH OPTION... compiles the sources on standard input into PATH.a, with and without threads.
build_cxx_library() {
    export -f compile_twice
    # shellcheck disable=SC2016 # the inner shell expands this
    pending_sources "plain/$1" | in_parallel bash -euo pipefail -c 'compile_twice "$@"' - @SOURCE@ \
        "$objects"/{threaded,plain}/"$1/@SOURCE@.o" "${target_options[@]}" -msimd128 "${@:2}" ||
        fail "failed to compile $1"
    archive "$plain/$1.a" "plain/$1"
    archive "$threaded/$1.a" "threaded/$1"
}

# build_cxx_variant DIRECTORY EXCLUDED_PATTERN OPTION...
build_cxx_variant() {
    printf '%s\n' libcxx/src/{,filesystem/,ryu/}*.cpp | grep -v int128_builtins |
        build_cxx_library "$1/libc++" "${cxx_options[@]}" "${@:3}"
    # The SDK has __cxa_thread_atexit.
    printf '%s\n' libcxxabi/src/*.cpp | grep -vE "/cxa_(thread_atexit|$2)\.cpp" |
        build_cxx_library "$1/libc++abi" "${cxx_options[@]}" "${@:3}"
}

build_cxx() {
    install_cxx_headers
    build_cxx_variant . 'exception|personality' -fno-exceptions
    printf '%s\n' libcxx/src/experimental/{keep,log_hardening_failure}.cpp |
        build_cxx_library libc++experimental "${cxx_options[@]}" -fno-exceptions -D_LIBCPP_ENABLE_EXPERIMENTAL
    # A wasi-sdk also has its libraries with exceptions in `eh`.
    build_cxx_variant eh noexception "${exception_options[@]}"
    build_cxx_library eh/libunwind "${exception_options[@]}" -D_LIBUNWIND_HIDE_SYMBOLS -Ilibunwind/include \
        <<<libunwind/src/Unwind-wasm.c
}
