#!/usr/bin/env bash
# Installs build tools from conda-forge into the cache, without root and without conda. Sourced by packages.sh, never
# run.
#
# The programs find their libraries and data through relative paths, so unpacking the packages is enough.
# shellcheck disable=SC2154 # uses the variables of lib.sh
set -euo pipefail

conda_root=$(realpath -m "$faasm_cache/tools")

# Prints the packages that a tool needs at run time. Each has a section conda-NAME in sources.ini.
conda_packages() {
    case $1 in
    llvm)
        echo clang-22 lld llvm-tools-22 libclang-cpp22.1 libllvm22
        echo libxml2-16 icu libiconv liblzma libzlib zstd libstdcxx libgcc
        ;;
    cc) echo {gcc_impl,libgcc-devel,sysroot,kernel-headers}_linux-64 libstdcxx libgcc "$(conda_packages ar)" ;;
    ar) echo {binutils,ld}_impl_linux-64 libzlib zstd ;;
    perl) echo perl libxcrypt ;;
    python3) echo python openssl libexpat libffi libzlib liblzma bzip2 ;;
    xz) echo xz-tools liblzma ;;
    make | patch) echo "$1" ;;
    *) return 1 ;;
    esac
}

# Prints the commands of a tool, each as NAME:PROGRAM if the package has another name for it.
conda_commands() {
    case $1 in
    llvm) echo clang-22 llvm-ar-22 wasm-ld-22:wasm-ld ;;
    cc) echo cc:x86_64-conda-linux-gnu-gcc ;;
    ar) echo ar:x86_64-conda-linux-gnu-ar ld:x86_64-conda-linux-gnu-ld ranlib:x86_64-conda-linux-gnu-ranlib ;;
    *) echo "$1" ;;
    esac
}

# integer_at FILE OFFSET SIZE prints a little-endian integer.
integer_at() {
    od --endian=little -An -j "$2" -N "$3" -t "u$3" "$1" | tr -d ' '
}

# stored_zip_member FILE NAME prints an uncompressed member of a zip file. Many systems lack unzip.
stored_zip_member() {
    local entry header start size
    # The last occurrence of the name follows the member's entry in the central directory.
    entry=$(LC_ALL=C grep -aboF "$2" "$1" | tail -n 1) || return
    entry=$((${entry%%:*} - 46))
    header=$(integer_at "$1" $((entry + 42)) 4)
    start=$((header + 30 + ${#2} + $(integer_at "$1" $((header + 28)) 2)))
    size=$(integer_at "$1" $((entry + 20)) 4)
    # In the Zip64 format, the size is in an extra field after the name.
    if [ "$size" = $((0xffffffff)) ]; then size=$(integer_at "$1" $((entry + 46 + ${#2} + 4)) 8); fi
    dd if="$1" bs=1M iflag=skip_bytes,count_bytes skip=$start count="$size" status=none
}

# unpack_conda_package FILE DIRECTORY extracts a package, which is a zip file around a zstd-compressed tar archive.
unpack_conda_package() {
    local member decompress=(zstd -dc)
    member=pkg-$(basename "$1" .conda).tar.zst
    has zstd || decompress=(/usr/lib/apt/apt-helper cat-file)
    has "${decompress[0]}" || fail "zstd is required to unpack ${1##*/}; install it in PATH"
    stored_zip_member "$1" "$member" >"$2/$member" &&
        "${decompress[@]}" "$2/$member" | tar -x --no-same-owner --ignore-zeros -C "$2" && rm "$2/$member"
}

# unpack_conda_packages DIRECTORY PACKAGE... downloads packages, and extracts them on top of each other.
unpack_conda_packages() {
    local package file
    for package in "${@:2}"; do
        file=$(fetch_source "conda-$package") || exit
        unpack_conda_package "$file" "$1" || fail "failed to unpack $file"
    done
}

# install_conda_tool TOOL DIRECTORY unpacks a tool's packages, and links its commands into DIRECTORY/commands.
install_conda_tool() (
    local packages command
    say "Installing $1 from conda-forge"
    mkdir -p "$conda_root" && partial=$(mktemp -d "$2.XXXXXX") && mkdir "$partial/commands" || exit
    trap 'rm -rf "$partial"' EXIT
    mapfile -t packages < <(conda_packages "$1" | tr ' ' '\n')
    unpack_conda_packages "$partial" "${packages[@]}"
    # With this file, gcc's programs would load libraries from the directory in which the package was built.
    rm -f "$partial"/lib/gcc/*/*/specs
    for command in $(conda_commands "$1"); do
        ln -s "../bin/${command#*:}" "$partial/commands/${command%:*}" || exit
        "$partial/commands/${command%:*}" --version >/dev/null ||
            fail "conda-forge's ${command%:*} does not run on this system; install it in PATH"
    done
    chmod a+rx "$partial"
    # Another process may have installed the same packages in the meantime.
    mv -T "$partial" "$2" || [ -d "$2" ]
)

# Prints the directory of a tool, whose name changes with its packages.
conda_directory() {
    local package checksums
    checksums=$(for package in $(conda_packages "$1"); do source_field "conda-$package" sha256; done | sha256sum)
    echo "$conda_root/$1-${checksums::16}"
}

# Puts a tool's commands in PATH, and installs it first unless it is cached.
use_conda_tool() {
    local directory
    directory=$(conda_directory "$1")
    [ -d "$directory" ] || install_conda_tool "$1" "$directory" || exit
    export PATH=$directory/commands:$PATH
}
