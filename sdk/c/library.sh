# shellcheck shell=bash
# The SDK's own library, in the cache: one for each toolchain, and for programs with threads and without.

# Compiles the SDK's own sources, once per toolchain and version of them, into $library.
build_library() {
    # The one of last time, if nothing has changed since: by ctime, which also copies and updates set.
    local key since now=$((EPOCHSECONDS - 1)) known=$cache/sdk/of$sdk/$toolchain$throwing_library/key-$threaded
    local made_of=("$sdk"/{src,include,faasm-cc,library.sh,threads.sh})
    if [ -e "$known" ]; then
        { read -r since && read -r library; } <"$known" || true
        if [ -e "$library/start.o" ] && [ -z "$(find -L "${made_of[@]}" \
            "$(type -P "$cc")" -newerct "@$since" -print -quit 2>&1)" ]; then return; fi
    fi
    key=$({ "$cc" --version && echo "$toolchain $throwing_library $threaded" && find "${made_of[@]}" \
        -type f -print0 | sort -z | xargs -0 cat; } | sha256sum | cut -c 1-16)
    library=$cache/sdk/$key
    if [ -e "$library/start.o" ]; then
        remember_library
        return
    fi
    mkdir -p "$cache/sdk" 2>/dev/null || fail "cannot write to $cache; set FAASM_CACHE to a writable directory"
    if [ -t 2 ]; then echo "faasm-cc: compiling the SDK library (once per toolchain)" >&2; fi
    local throws=no cplusplus=no
    set_compile_flags
    # Built aside and moved into place, so that wrappers that run at once never see half of it.
    local build source built=()
    build=$(mktemp -d "$cache/sdk/.build-XXXXXX")
    build_c
    cplusplus=yes
    set_compile_flags
    if [ $has_cxx = yes ] && [ $streams = no ]; then
        build_one "$sdk/src/streams.cpp" "$build/streams.o" --driver-mode=g++ -std=c++17 \
            -fno-exceptions
    fi
    build_threads plain -fno-exceptions
    if [ $has_cxx = yes ] && [ $exceptions = yes ]; then
        throws=yes
        set_compile_flags
        mkdir "$build/cxx"
        build_one "$sdk/src/uncaught.cpp" "$build/cxx/uncaught.o" --driver-mode=g++ -std=c++17 \
            "-DMAIN=\"$main_symbol\""
        for source in "$sdk"/src/cxx/*.cpp; do
            if [ -n "$throwing_library" ]; then break; fi
            build_one "$source" "$build/cxx/$(basename "$source" .cpp).o" --driver-mode=g++ -std=c++17
        done
        build_threads cxx
    fi
    finish_build
    if [ -n "$archiver" ]; then "$archiver" qcs "$build/libfaasm.a" "${built[@]}"; fi
    # What the host offers without a declaration that says so, one name a line.
    grep -ohE '\b(P?MPIX?_[A-Z]|__faasm_)[A-Za-z0-9_]*\(' "$sdk"/include/{mpi,mpi-ext,faasm/host_interface}.h |
        tr -d '(' | sort -u >"$build/host.names"
    # In a program without exceptions a throw ends the call; most of the C++ library's headers have one.
    printf '__cxa_%s\n' allocate_exception throw begin_catch >>"$build/host.names"
    if [ $exceptions = no ]; then
        printf '__cxa_%s\n' free_exception end_catch rethrow >>"$build/host.names"
    fi
    if [ -n "$builtins" ]; then
        mkdir -p "$build/resource/lib/wasm32-unknown-wasip1"
        ln -s "$("$cc" -print-resource-dir)/include" "$build/resource/include"
        ln -s "$builtins" "$build/resource/lib/wasm32-unknown-wasip1/libclang_rt.builtins.a"
    fi
    mv -T "$build" "$library" 2>/dev/null || rm -rf "$build"
    [ -e "$library/start.o" ] || fail "failed to install the SDK library in $library"
    remember_library
}

build_c() {
    local source name folders=(one_thread) options=(-std=gnu11)
    case $threaded,$own_threads in
    yes,yes) folders=(openmp pthread) options+=(-DFAASM_OWN_THREADS) ;;
    yes,no) folders=(openmp wasi_threads) ;;
    esac
    for source in "$sdk"/src/*.c "$sdk"/src/posix/*.c; do
        name=$(basename "$source" .c)
        case $name in
        jump | tags) [ $exceptions = yes ] || continue ;;
        clearing) [ $threaded = no ] || continue ;;
        esac
        build_one "$source" "$build/$name.o" "${options[@]}"
    done
    for name in "${folders[@]}"; do
        for source in "$sdk/src/$name"/*.[cs]; do
            case $source in
            *.s) build_one "$source" "$build/$name-${source##*/}.o" -Wno-unused-command-line-argument ;;
            *) build_one "$source" "$build/$name-${source##*/}.o" "${options[@]}" ;;
            esac
        done
    done
}

# Writes down which library it was, for the next time; in one step, since others read it meanwhile.
remember_library() {
    { mkdir -p "${known%/*}" && printf '%s\n' "$now" "$library" >"$known.$$" && mv -T "$known.$$" "$known"; } \
        2>/dev/null || true
}

# Compiles what C++ programs use of threads into this folder, where the toolchain's library lacks it.
build_threads() {
    local into=$build/$1 source
    shift
    if [ $threads = yes ]; then return; fi
    mkdir -p "$into"
    for source in "$sdk"/src/threads/*.cpp; do
        build_one "$source" "$into/$(basename "$source" .cpp).o" --driver-mode=g++ -std=c++20 "$@"
    done
}

# Begins to compile one source of the SDK, with these options, as soon as a processor is free.
build_one() {
    local source=$1 into=$2
    shift 2
    while [ "$(jobs -rp | wc -l)" -ge "$(nproc)" ]; do wait -n || true; done
    "$cc" "${flags[@]}" -O2 -Wall -Wextra -Werror "$@" -c "$source" -o "$into" &
    built+=("$into")
}

# Waits for all that was begun.
finish_build() {
    wait
    local object
    for object in "${built[@]}"; do
        [ -e "$object" ] && continue
        rm -rf "$build"
        fail "failed to compile $(basename "$object" .o) of the SDK library with $toolchain"
    done
}
