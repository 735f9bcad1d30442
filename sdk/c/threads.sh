# shellcheck shell=bash
# Whether a program is built with threads, and with which options then. docs/threads.md has the rules for users.

# The number is that of scripts/setup.d/libraries, which makes this folder.
readonly threaded_folder=threads-1
# One thread does what OpenMP's pragmas say when nothing is made of them, but for loops with vectors.
readonly one_thread=(-fno-openmp -fopenmp-simd -D_OPENMP=201811)

# What the options ask for: no, `library` for a mere -lpthread, or yes. And what is being built.
threads_asked=no uses_openmp=no threaded=no
note_threads() {
    case $1 in
    -pthread | -pthreads | -mt | -lgomp | -lomp | -liomp5) threads_asked=yes ;;
    -fopenmp | -fopenmp=*) threads_asked=yes uses_openmp=yes ;;
    -fno-openmp) uses_openmp=no ;;
    -lpthread | */libpthread.a) if [ $threads_asked = no ]; then threads_asked=library; fi ;;
    esac
}

# Sets `threaded_library` to the folder of the toolchain's libc for threads, if it has one, and `own_threads` to
# whether that lacks the threads themselves, which are in src/pthread then.
find_threaded_library() {
    local folder=$1/lib/wasm32-wasip1
    if [ -e "$folder/$threaded_folder/libc.a" ]; then
        threaded_library=$folder/$threaded_folder own_threads=yes
    elif [ -e "$folder-threads/libc.a" ]; then
        threaded_library=$folder-threads own_threads=no
    fi
}

# Changes what find_toolchain has found to what it is with threads.
use_threads() {
    threaded=yes throwing_library=''
    if [ $own_threads = no ]; then target_flags[0]=--target=wasm32-wasip1-threads; fi
    target_flags+=(-pthread)
    if [ -e "$threaded_library/eh/libc++.a" ]; then throwing_library=$threaded_library/eh; fi
}

# Sets `openmp` to the options that follow the program's.
set_openmp_flags() {
    if [ $uses_openmp = no ]; then return; fi
    # openmp-ld cannot find the locks of critical sections in bitcode.
    if [ $threaded = yes ]; then openmp=(-fopenmp=libomp -fno-lto); else openmp=("${one_thread[@]}"); fi
}

# As wasi-threads has it. How far the memory may grow the node decides.
add_thread_link_flags() {
    link_flags+=("-L$threaded_library" "-Wl,--import-memory,--export-memory,--shared-memory"
        "-Wl,--max-memory=$((1 << 32)),--undefined=sysconf,--wrap=sysconf" "-fuse-ld=$sdk/openmp-ld")
    export FAASM_OPENMP_CC=$cc
}

warn() {
    asks_what_exists || echo "faasm-cc: warning: $*" >&2
}

warn_of_toolchain() {
    warn "the program will be single-threaded: $toolchain has no libc with thread support." \
        "\`faasm setup --toolchain clang-22\` builds one, or use a wasi-sdk with wasm32-wasip1-threads"
}

# Builds with threads or without, in a process of its own: a program may be linked both ways.
build_with() (
    if [ "$1" = yes ]; then use_threads; fi
    shift
    build "$@"
)

mentions() {
    grep -qsaF "$1" "$out"
}

# Whether a program that was linked without threads refers to pthread_create. One that loads libraries is linked with
# all of the libc afterwards: so this is noted at once, where it will be asked.
readonly creates_mark="pthread_create: cannot create a thread"
note_creates() {
    if [ -n "$fixed" ] && [[ $marks == *"$creates_mark"* ]]; then : >"$fixed/creates"; fi
}

creates_threads() {
    [ -e "$fixed/creates" ]
}

compile_as_asked() {
    local with=no
    case ${FAASM_CC_THREADS:-$threads_asked} in yes) with=yes ;; esac
    if [ $with = yes ] && [ -z "$threaded_library" ]; then
        with=no
        if [ ${#sources[@]} -gt 0 ]; then warn_of_toolchain; fi
    fi
    if [ $with = yes ]; then use_threads; fi
    build "$@"
    if [ -n "$threaded_library" ] && ! asks_what_exists; then remember_objects "$@"; fi
}

link_without_threads() {
    convert_objects no "$@" || fail "$unconverted was compiled with -fopenmp, which requires threads, and cannot be" \
        "recompiled because its sources have changed or are unknown; compile it with FAASM_CC_THREADS=no"
    build_with no "${converted[@]}"
}

# Objects that were compiled without threads have plain variables for thread-local ones, and no atomic instructions.
link_with_threads() {
    if convert_objects yes "$@"; then
        build_with yes "${converted[@]}"
        has_threads=yes
        return
    fi
    local why="$unconverted was compiled without -pthread and cannot be recompiled because its sources have"
    why+=" changed or are unknown; compile it with -pthread"
    if [ $uses_openmp = yes ] && [ ${#sources[@]} -gt 0 ]; then fail "$why"; fi
    if [ "${FAASM_CC_THREADS:-}" = yes ] || has_objects_with "$threaded_mark" "$@"; then fail "$why"; fi
    warn "the program will be single-threaded: $why"
    build_with no "$@"
}

# Many makefiles name -lpthread for programs that make no thread: those are cheaper without. Whether it is one.
links_without_need() {
    local said
    said=$(build_with no "$@" 2>&1 >&3) && ! creates_threads || return 1
    if [ -n "$said" ]; then printf '%s\n' "$said" >&2; fi
} 3>&1

# Only programs without threads can load libraries. One that can do without threads does.
keep_dlopen() {
    if ! mentions wasi_thread_start; then
        link_without_threads -w "$@"
    elif mentions __kmpc_fork_call && convert_objects no "$@"; then
        warn "the program will be single-threaded because it uses dlopen; FAASM_CC_THREADS=yes enables threads," \
            "but makes dlopen fail"
        build_with no -w "${converted[@]}"
    else
        warn "dlopen fails in a multithreaded program; set FAASM_CC_THREADS=no to disable threads"
    fi
}

link_as_asked() {
    local asked=$threads_asked has_threads=no
    if [ $asked != yes ] && has_objects_with "$threaded_mark" "$@"; then asked=yes; fi
    if [ "${FAASM_CC_THREADS:-$asked}" = no ] && [ $asked != yes ]; then
        build "$@"
        return
    fi
    need_folder
    find_linked "$@"
    if [ "${FAASM_CC_THREADS:-}" = no ]; then
        link_without_threads "$@"
    elif [ -z "$threaded_library" ] || [ $shared = yes ] || [ ${#linked[@]} -gt 0 ]; then
        link_without_threads "$@"
        if [ $asked != yes ] && ! creates_threads; then return; fi
        if [ -z "$threaded_library" ]; then
            warn_of_toolchain
        elif [ $uses_openmp = yes ] || creates_threads; then
            warn "$out will be single-threaded: shared libraries do not support threads; link statically instead"
        fi
    elif [ "${FAASM_CC_THREADS:-}" = yes ]; then
        link_with_threads "$@"
    # What comes from stdin can be compiled only once.
    elif [ $asked = yes ] || [[ " $* " == *" - "* ]] || ! links_without_need "$@"; then
        link_with_threads "$@"
        if [ $has_threads = yes ] && mentions library_load; then keep_dlopen "$@"; fi
    fi
}
