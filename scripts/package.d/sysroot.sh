#!/usr/bin/env bash
# Builds native programs that run on older systems than this one, or on another processor: clang compiles and links them
# against conda-forge's glibc. Sourced after lib.sh and sdk/toolchains/packages.sh, never run.
#
# These functions check each command themselves, because `set -e` has no effect in a command substitution.
# shellcheck disable=SC2154 # uses the variables of lib.sh and packages.sh
set -euo pipefail

# The version in RHEL 8 and Rocky Linux 8, and in the pinned sysroots.
readonly oldest_glibc=2.28
extra_manifests+=("$repo/scripts/package.d/sources.ini")

rust_target() { # ARCHITECTURE
    echo "$1-unknown-linux-gnu"
}

# Prints the packages with glibc, the kernel's headers, gcc's startup files and libgcc_s.
sysroot_packages() { # ARCHITECTURE
    case $1 in
    x86_64) printf '%s\n' {sysroot,kernel-headers,libgcc-devel}_linux-64 libgcc ;;
    aarch64) printf '%s\n' {sysroot,kernel-headers,libgcc-devel,libgcc}_linux-aarch64 ;;
    *) fail "there is no sysroot for $1; build faasm with cargo, and package it with --binary" ;;
    esac
}

# Unpacks packages into the cache unless they are there, and prints their directory.
cached_conda_packages() ( # NAME PACKAGE...
    local package key directory
    key=$(for package in "${@:2}"; do source_field "conda-$package" sha256; done | sha256sum) || exit
    directory=$conda_root/$1-${key::16}
    if [ ! -d "$directory" ]; then
        mkdir -p "$conda_root" && partial=$(mktemp -d "$directory.XXXXXX") || exit
        trap 'rm -rf "$partial"' EXIT
        unpack_conda_packages "$partial" "${@:2}"
        chmod a+rx "$partial" || exit
        # Another process may have installed the same packages in the meantime.
        mv -T "$partial" "$directory" || [ -d "$directory" ] || exit
    fi
    echo "$directory"
)

# Installs what is missing, and prints a directory in which commands/cc compiles and links for the oldest glibc.
prepare_sysroot() ( # ARCHITECTURE
    local packages directory compiler script
    packages=$(sysroot_packages "$1") || exit
    mapfile -t packages <<<"$packages"
    require_tools curl llvm >&2
    directory=$(cached_conda_packages "sysroot-$1" "${packages[@]}") || exit
    compiler=(
        "$(command -v clang-22)" --no-default-config --start-no-unused-arguments
        "--target=$(rust_target "$1")" "--sysroot=$directory/$1-conda-linux-gnu/sysroot"
        "--gcc-install-dir=$directory/lib/gcc/$1-conda-linux-gnu/$(source_field "conda-${packages[2]}" version)"
        -fuse-ld=lld "-L$directory/lib" --end-no-unused-arguments
    )
    # Cargo accepts only a program without arguments as the linker.
    mkdir -p "$directory/commands" && script=$(mktemp "$directory/commands/cc.XXXXXX") || exit
    cat >"$script" <<END || exit
#!/usr/bin/env bash
# These would add the headers and libraries of this machine.
unset CPATH C_INCLUDE_PATH LIBRARY_PATH
exec ${compiler[*]@Q} "\$@"
END
    chmod 0755 "$script" && mv "$script" "$directory/commands/cc" || exit
    echo "$directory"
)

# Runs a command of cargo for the oldest glibc. The C code in crates is compiled with the sysroot's headers.
sysroot_cargo() ( # ARCHITECTURE COMMAND ARGUMENT...
    local directory triple suffix
    require_tools llvm
    directory=$(prepare_sysroot "$1") || exit
    triple=$(rust_target "$1")
    suffix=${triple//-/_}
    env "CARGO_TARGET_${suffix^^}_LINKER=$directory/commands/cc" "CC_$suffix=$directory/commands/cc" \
        "AR_$suffix=llvm-ar-22" cargo "$2" --target "$triple" "${@:3}"
)

# Fails if a program or library in these files, archives or directories needs a newer glibc.
check_glibc() { # PATH...
    python3 -B "$repo/scripts/package.d/check_glibc.py" "$oldest_glibc" "$@"
}

# Prints the words, one per line, of a command that runs a program on the glibc of a prepared sysroot.
sysroot_loader() { # ARCHITECTURE DIRECTORY
    local libraries=$2/$1-conda-linux-gnu/sysroot/lib64
    printf '%s\n' "$libraries/ld-$oldest_glibc.so" --inhibit-cache --library-path "$libraries:$2/lib"
}
