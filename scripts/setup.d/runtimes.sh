#!/usr/bin/env bash
# Builds the language runtimes that the long tests need, and discards outdated ones. Sourced by scripts/setup, never run.
# shellcheck disable=SC2154 # uses the variables of scripts/setup and of what it sources
set -euo pipefail

# hash_files DIRECTORY PATH... prints a hash of the names and contents of the files under these relative paths.
hash_files() {
    (cd "$1" && find "${@:2}" -type f -print0 | LC_ALL=C sort -z | xargs -0 sha256sum | sha256sum)
}

# discard_if_changed NAME KEY RESULT... deletes results in the cache, unless the key of their inputs is the same as at
# the last call. Otherwise the tests would use what other sources have produced.
discard_if_changed() {
    local stamp=$faasm_cache/inputs/$1
    if [ "$(cat "$stamp" 2>/dev/null)" = "$2" ]; then return; fi
    rm -rf "${@:3}"
    mkdir -p "${stamp%/*}"
    echo "$2" >"$stamp"
}

# What is compiled with the C toolchain depends only on its headers. What is linked also depends on its libraries. The
# Python recipe tracks its other inputs itself.
discard_outdated_runtimes() {
    local headers lp64_headers
    headers=$(hash_files "$("$c_recipe" --directory)" sysroot/include)
    discard_if_changed c-headers "$headers" "$faasm_cache"/{sdk,python/steps}
    lp64_headers=$(hash_files "$("$c_recipe" --abi lp64 --directory)" sysroot/include)
    discard_if_changed lp64-headers "$lp64_headers" "$faasm_cache/sdk"
    discard_if_changed fortran "$(recipe_key fortran) $headers $lp64_headers" "$faasm_cache/fortran"
    discard_if_changed python-link "$(recipe_key c) $(hash_files "$repo" src/cc)" "$faasm_cache"/python/steps/*link
    discard_if_changed compiled "$(hash_files "$repo" src/rewrite src/instance/{artifact,engine}.rs)
$(grep -A 3 -E '^name = "(wasm|cranelift|regalloc)' "$repo/Cargo.lock" | grep '^checksum' | sha256sum)" "$faasm_cache/compiled"
}

# The tests of FastAPI would otherwise spend their time limit on this build. rustup may be missing, or lack a mirror.
build_pydantic_core() {
    local copy
    if ! add_rust_threads_target; then
        echo "Continuing, because this affects only the tests of native Python packages."
        return
    fi
    # Only the wheel in the cache is needed, not its copy.
    copy=$(mktemp -d)
    FAASM_CACHE=$(realpath "$faasm_cache") "$repo/sdk/python/tools/build" --wheels "$copy" pydantic-core
    rm -r "$copy"
}

build_runtimes() {
    local languages=(--lang c) python_options=()
    if [ "$all" = yes ] || fortran_is_cached; then languages+=(--lang fortran); fi
    if [ "$all" = yes ] || numpy_is_cached; then python_options=(--with numpy); fi
    # Without this, a failed rebuild would turn the Fortran tests into expected skips.
    if fortran_is_cached; then touch "$faasm_cache/fortran-required"; fi
    discard_outdated_runtimes
    FAASM=$(cd "$repo" && realpath "$faasm")
    export FAASM
    say "Updating the language runtimes"
    "$repo/sdk/toolchains/setup" --toolchain clang-22 "${languages[@]}"
    rm -f "$faasm_cache/fortran-required"
    "$repo/sdk/toolchains/python/build" "${python_options[@]}"
    build_pydantic_core
}
