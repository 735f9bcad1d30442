#!/usr/bin/env bash
# Unpacks flang 22.1 from Debian's package, or else from conda-forge's. Sourced after packages.sh, never run.
# shellcheck disable=SC2154 # uses the variables of lib.sh and packages.sh
set -euo pipefail

extra_manifests+=("$repo/sdk/toolchains/fortran/sources.ini")
readonly conda_flang_packages=(flang libclang-cpp22.1 libllvm22 libxml2-16 icu libiconv liblzma libzlib zstd libstdcxx libgcc)

# Prints the packages of the shared libraries that Debian's flang needs.
debian_flang_libraries() {
    LC_ALL=C apt-cache show --no-all-versions flang-22 | sed -n 's/^Depends: //p' | tr , '\n' |
        awk '$1 ~ /^lib/ && $1 !~ /-dev$/ { print $1 }'
}

can_use_debian_flang() {
    local libraries
    [ "${FAASM_SYSTEM_PACKAGES:-}" != no ] && has apt-get || return
    if ! available flang-22 && can_install_packages; then update_lists; fi
    available flang-22 || return
    mapfile -t libraries < <(debian_flang_libraries)
    [ -z "$(missing_packages "${libraries[@]}")" ] || can_install_packages
}

# Unpacks only the compiler, because installing its package would add large development libraries.
unpack_debian_flang() { # SCRATCH_DIRECTORY DIRECTORY
    local libraries
    (cd "$1" && timeout "$most_seconds" apt-get -qq -o Acquire::Retries=3 \
        -o APT::Sandbox::User="$(id -un)" download flang-22) ||
        fail "failed to download flang-22; check the network connection, or run \`apt-get update\`"
    [[ $(dpkg-deb --field "$1"/*.deb Version) == *:22.1.* ]] || fail "flang-22 is not of version 22.1"
    mapfile -t libraries < <(debian_flang_libraries)
    install_packages "${libraries[@]}"
    dpkg-deb --extract "$1"/*.deb "$1/files"
    mv "$1/files/usr/lib/llvm-22/bin/flang-22" "$2/bin/flang"
    ln -s /usr/lib/llvm-22/lib/libMLIR.so.22.1 "$2/lib/"
}

unpack_conda_flang() { # SCRATCH_DIRECTORY DIRECTORY
    say "Installing flang from conda-forge"
    unpack_conda_packages "$1" "${conda_flang_packages[@]}"
    mv "$1/bin/flang-22" "$2/bin/flang"
    mv "$1"/lib/*.so.* "$2/lib/"
    "$2/bin/flang" --version >/dev/null ||
        fail "conda-forge's flang does not run on this system; it requires glibc 2.28 or later"
}

# Replaces DIRECTORY with one that has bin/flang, which finds its shared libraries in lib.
unpack_flang() { # SCRATCH_DIRECTORY DIRECTORY
    rm -rf "$1" "$2"
    mkdir -p "$1" "$2"/{bin,lib}
    if can_use_debian_flang; then
        unpack_debian_flang "$1" "$2"
    elif [ "$(uname -sm)" = "Linux x86_64" ]; then
        unpack_conda_flang "$1" "$2"
    else
        fail "Fortran on $(uname -sm) requires version 22.1 of the package flang-22, from Debian or apt.llvm.org;" \
            "run \`sudo apt-get install flang-22\`, unset FAASM_SYSTEM_PACKAGES, and run this command again"
    fi
    rm -rf "$1"
}
