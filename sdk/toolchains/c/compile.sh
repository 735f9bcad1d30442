#!/usr/bin/env bash
# The layout of the toolchain under construction, and how its sources are compiled. Sourced by build, never run.
# shellcheck disable=SC2034,SC2154 # shares its variables with build
set -euo pipefail

readonly sysroot=$new/sysroot resource=$new/resource objects=$work/objects
readonly plain=$sysroot/lib/$architecture-wasip1
# The number changes, here and in the compiler driver, with what the SDK's threads expect of the libc.
readonly threaded=$plain/threads-1
readonly target_options=("--target=$architecture-wasip1" "--sysroot=$sysroot" "-resource-dir=$resource" -O2 -w
    -DNDEBUG -Qunused-arguments)

# Reads sources from standard input, one per line, and prints those that lack an object in $objects/GROUP. Clang writes
# objects atomically, so an interrupted build can resume.
pending_sources() {
    local source directory
    while read -r source; do
        directory=$objects/$1/$source
        directory=${directory%/*}
        [ -d "$directory" ] || mkdir -p "$directory"
        [ -e "$objects/$1/$source.o" ] || echo "$source"
    done
}

# Runs a command for each line of standard input, on all cores. The line replaces @SOURCE@.
in_parallel() {
    xargs -d '\n' -P "$(nproc)" -I @SOURCE@ "$@"
}

# compile GROUP OPTION... compiles the sources on standard input, which are relative paths, into $objects/GROUP.
compile() {
    pending_sources "$1" | in_parallel clang-22 "${target_options[@]}" "${@:2}" -c @SOURCE@ -o "$objects/$1/@SOURCE@.o" ||
        fail "failed to compile $1"
}

# archive FILE [GROUP...] creates an archive of the groups' objects. It needs an index, which GNU ar cannot write.
archive() {
    local group members=()
    for group in "${@:2}"; do
        mapfile -t -O ${#members[@]} members < <(find "$objects/$group" -name '*.o' | sort)
    done
    mkdir -p "${1%/*}"
    rm -f "$1"
    llvm-ar-22 --format=gnu qcs "$1" "${members[@]}"
}

# cmake_list DIRECTORY START prints the paths in the first command of DIRECTORY/CMakeLists.txt that begins with START.
# The recipe takes the lists of files from there, but does not run CMake: wasi-libc requires a newer version than
# Debian 12 has, and separate builds would compile everything again for each variant.
cmake_list() {
    awk -v directory="$1" -v start="$2" '
        { sub(/#.*/, "") }
        inside {
            last = sub(/\).*/, "")
            if ($1 ~ /\.[ch]$/) print directory "/" $1
            if (last) exit
        }
        index($0, start) == 1 { inside = 1 }
        END { exit !inside }' "$1/CMakeLists.txt" || fail "$1/CMakeLists.txt has no $2"
}
