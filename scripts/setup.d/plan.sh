#!/usr/bin/env bash
# Determines what scripts/setup has to do for its purpose, and announces it. Sourced by scripts/setup, never run.
# shellcheck disable=SC2154 # uses the variables of scripts/setup and of what it sources
set -euo pipefail

# The CPU time of each step on a 2.0 GHz Xeon, in minutes. docs/internals/testing.md has the measurements.
readonly unoptimized_binary_minutes=24 binary_minutes=44 test_binaries_minutes=17 libraries_minutes=7
# The crates depend on each other, so further cores hardly shorten the build.
readonly most_useful_cores=6

builds_rust() {
    [[ $purpose != demo && $purpose != examples ]] || [ -z "${FAASM:-}" ]
}

# An optimized binary that exists is kept up to date instead.
builds_unoptimized() {
    [ "$purpose" = demo ] && [ ! -e "$faasm" ]
}

has_debian_toolchain() {
    FAASM='' "$installer" --check --lang c --toolchain debian >/dev/null
}

# Prints what has to be done about the C toolchain: `none`, install `debian`, or `build` the libraries from their sources.
choose_c_step() {
    if [ "$purpose" = check ] || [ -n "${WASI_SDK_PATH:-}" ] || [ -x /opt/wasi-sdk/bin/clang ] || "$c_recipe" --check; then
        echo none
    elif [ "$purpose" != demo ] && [ "$toolchain" != debian ] && [ "${FAASM_TOOLCHAIN:-}" != debian ]; then
        echo build
    elif installed wasi-libc && has_debian_toolchain; then
        echo none
    elif can_install_packages; then
        # Any toolchain can compile the demo's word count, and this one needs no build.
        echo debian
    else
        echo build
    fi
}

needed_programs() {
    echo python3
    if builds_rust; then printf '%s\n' cc cargo; fi
    if [[ $purpose == test || $purpose == all ]]; then printf '%s\n' g++ make xz; fi
    if [[ $purpose != demo && $purpose != examples ]] || [ "$c_step" = build ] || { builds_rust && ! has cargo; }; then
        echo curl
    fi
    # conda-forge provides these on x86-64.
    if [ "$c_step" = build ] && [ "$(uname -m)" != x86_64 ]; then printf '%s\n' xz patch llvm; fi
    # Without apt, clang comes from conda-forge, whose packages need zstd.
    if [ "$c_step" = build ] && ! has_tool llvm && [ ! -x /usr/lib/apt/apt-helper ]; then echo zstd; fi
}

# Prints nothing if everything is installed and has been built before.
print_plan() {
    local steps=() missing cpu_minutes=0 cores
    mapfile -t missing < <(missing_programs "${programs[@]}")
    if [ ${#missing[@]} -gt 0 ]; then steps+=("install $(packages_of "${missing[@]}") with apt-get"); fi
    if builds_rust && ! has cargo; then steps+=("install Rust in ~/.cargo, with rustup"); fi
    if [ "$purpose" = test ] && ! has chromedriver && can_install_packages; then
        steps+=("install Chromium and a few small packages for the tests, with apt-get")
    fi
    if [ "$c_step" = build ]; then
        steps+=("install clang 22, and build the C and C++ libraries for WebAssembly in $faasm_cache")
        cpu_minutes=$libraries_minutes
    elif [ "$c_step" = debian ]; then
        steps+=("install clang and Debian's C libraries for WebAssembly, with apt-get")
    fi
    if builds_rust && builds_unoptimized && [ ! -e "$target_directory/demo/faasm" ]; then
        steps+=("download about 400 Rust crates, and build faasm without optimization")
        cpu_minutes=$((cpu_minutes + unoptimized_binary_minutes))
    elif builds_rust && ! builds_unoptimized && [ ! -e "$faasm" ]; then
        steps+=("build faasm and about 400 Rust crates, with optimization")
        cpu_minutes=$((cpu_minutes + binary_minutes))
    fi
    if [ "$purpose" = test ] && ! compgen -G "${faasm%/*}/deps/cluster-*" >/dev/null; then
        steps+=("build the tests")
        cpu_minutes=$((cpu_minutes + test_binaries_minutes))
    fi
    if [ ${#steps[@]} = 0 ]; then return; fi
    cores=$(($(nproc) < most_useful_cores ? $(nproc) : most_useful_cores))
    echo "The set-up takes about $((cpu_minutes / cores + 1)) min, and writes its output to ${log#"$PWD"/}. It will:"
    printf '  - %s\n' "${steps[@]}"
}

# Lets sudo ask now if packages will be installed, because the progress line would overwrite its prompt.
ask_for_password() {
    if [ "$c_step" != none ] || ! has_certificates ||
        { [ "$purpose" = test ] && ! { has ip && installed tzdata && installed wasi-libc; }; }; then
        can_install_packages || true
    fi
}
