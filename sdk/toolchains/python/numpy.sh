#!/usr/bin/env bash
# numpy and mpi4py: their extension modules, the interpreters that contain them, and their layer. Sourced, never run.
# shellcheck disable=SC2154 # shares its variables with ../python
set -euo pipefail

readonly numpy_files=$own/numpy.d

# Each entry has a SHA-256 hash and the name of a file on PyPI.
declare -rA numpy_downloads=(
    [numpy]="5cddc243c75114ba845f01b1f87aca1572dbf7b6c2d88636ed3e1d2bccd7f1bf numpy-2.5.5.tar.gz"
    [mpi4py]="56860286dc45f20e8821e93cb06669e30462348bf866f685553fa4b712d58d02 mpi4py-4.1.2.tar.gz"
    [cython-x86_64]="83489ca3f20dc6a60394b9fb69342a7589dd9c9daf5c69c4160d18cd8458d77f
        cython-3.3.2-cp313-cp313-manylinux2014_x86_64.manylinux_2_17_x86_64.manylinux_2_28_x86_64.whl"
    [cython-aarch64]="5aa4f21ac90350a2c3893e40049fd66daa37b636341f523e97bc554276954331
        cython-3.3.2-cp313-cp313-manylinux2014_aarch64.manylinux_2_17_aarch64.manylinux_2_28_aarch64.whl"
    [ninja-x86_64]="65a24341b5ac09fcadcc37082660be40a94174e51a937fabf6e2cae26225fa2c
        ninja-1.13.2-py3-none-manylinux2014_x86_64.manylinux_2_17_x86_64.whl"
    [ninja-aarch64]="d775a5e43e9088f507a6250d57fcf5678eb31268c545feb5064ffeee33735622
        ninja-1.13.2-py3-none-manylinux2014_aarch64.manylinux_2_17_aarch64.whl"
)

# Downloads an entry of `numpy_downloads` unless it is cached, and prints the file's path.
fetch_from_pypi() {
    local sha256 name file
    [ -n "${numpy_downloads[$1]:-}" ] || fail "numpy can only be built on x86-64 and AArch64"
    read -r sha256 name <<<"${numpy_downloads[$1]//$'\n'/}"
    file=$root/downloads/$name
    if ! has_hash "$file" "$sha256"; then
        timeout --foreground "$download_seconds" python3 "$numpy_files/download.py" "${name%%-*}" "$name" "$file.part" ||
            fail "failed to download $name; check the network connection, or save it as $file"
        has_hash "$file.part" "$sha256" || fail "checksum mismatch for $name"
        mv "$file.part" "$file"
    fi
    echo "$file"
}

# Extracts both projects into `sources`, and adapts them.
unpack_numpy() {
    local project archive
    for project in numpy mpi4py; do
        archive=$(fetch_from_pypi $project)
        mkdir -p sources/$project
        tar -xf "$archive" -C sources/$project --no-same-owner --strip-components=1 \
            --exclude={'*/test cases','numpy-*/doc','*/svml'}
    done
    "$native" -I "$numpy_files/edits.py" sources
}

build_numpy() {
    # Unlike the step's own directory, this one survives an interruption.
    local work=$root/build/numpy-objects tool wheel
    unpack_numpy
    for tool in cython ninja; do
        wheel=$(fetch_from_pypi "$tool-$(uname -m)")
        "$native" -I -m zipfile --extract "$wheel" tools
    done
    bounded "$native" -I "$numpy_files/build.py" "$PWD/sources" "$PWD/tools" "$work" "$prefix" "$jobs"
    rm -r "$work"
}

link_numpy() {
    # Only a weak reference names the list of modules, and that does not select a member of an archive.
    link_interpreters "$root/numpy" -Wl,--whole-archive "$prefix/lib/libnumpy.a" -Wl,--no-whole-archive \
        -fexceptions -lstdc++
}

pack_numpy() {
    local project archive metadata
    unpack_numpy
    mkdir layer
    (cd sources/numpy && find numpy -name '*.py' -not -name conftest.py -print0 |
        grep -zvE '/(tests|src|code_generators|_build_utils|_examples|_pyinstaller|lapack_lite)/' |
        xargs -0 cp --parents -t ../../layer)
    (cd sources/mpi4py/src && find mpi4py -name '*.py' -exec cp --parents -t ../../../layer {} +)
    cp "$prefix/lib/numpy_config.py" layer/numpy/__config__.py
    cp "$numpy_files/reseed.py" layer/numpy/random/_reseed.py
    cp "$numpy_files/preload.py" layer/numpy/_distributor_init_local.py
    for project in numpy mpi4py; do
        archive=${numpy_downloads[$project]##* }
        metadata=$PWD/layer/${archive%.tar.gz}.dist-info
        mkdir -p "$metadata/licenses"
        cp sources/$project/PKG-INFO "$metadata/METADATA"
        (cd sources/$project && sed -n 's/^License-File: //p' PKG-INFO | grep -v /svml/ |
            xargs cp --parents -t "$metadata/licenses")
    done
    mkdir -p "$root/numpy"
    pack_layer layer "$root/numpy/packages.tar" /opt/numpy
}

numpy_steps() {
    local edited=("${numpy_downloads[numpy]}" "${numpy_downloads[mpi4py]}" "$numpy_files/edits.py")
    rebuild_without numpy "$prefix/lib/libnumpy.a"
    step numpy "Compiling numpy and mpi4py (about 12 minutes of CPU time)" build_numpy "$include" "$toolchain" \
        "${edited[@]}" "$numpy_files"/{build.py,blas.cpp,modules.c,sse2.h}
    rebuild_without numpy-layer "$root/numpy/packages.tar"
    step numpy-layer "Packing numpy and mpi4py" pack_numpy @numpy @native "$numpy_files"/{reseed,preload}.py \
        "$(declare -f pack_layer)"
    rebuild_without numpy-link "$root"/numpy/python{,-threads}.wasm
    step numpy-link "Linking the interpreter with numpy" link_numpy @numpy "${link_inputs[@]}"
}
