#!/usr/bin/env bash
# numpy and mpi4py: their extension modules, the interpreters that contain them, and their layer. Sourced, never run.
# shellcheck disable=SC2154 # shares its variables with ./build
set -euo pipefail

readonly numpy_files=$own/numpy.d lapack_recipe=$repo/sdk/toolchains/lapack/build

# Extracts both projects into `sources`, and patches their extension modules.
unpack_numpy() {
    local project
    for project in numpy mpi4py; do
        mkdir -p sources/$project
        unpack $project -C sources/$project --exclude={'*/test cases','numpy-*/doc','*/svml'}
        (cd sources/$project && apply_patches "$patches/$project")
    done
}

build_numpy() {
    # Unlike the step's own directory, this one survives an interruption.
    local work=$root/build/numpy-objects tool wheel
    [[ $(uname -m) =~ ^(x86_64|aarch64)$ ]] || fail "numpy can only be built on x86-64 and AArch64"
    unpack_numpy
    for tool in cython ninja; do
        wheel=$(fetch_source "$tool-$(uname -m)")
        "$native" -I -m zipfile --extract "$wheel" tools
    done
    bounded "$native" -I "$numpy_files/build.py" "$PWD/sources" "$PWD/tools" "$work" "$prefix" "$jobs"
    rm -r "$work"
}

link_numpy() {
    "$lapack_recipe"
    # Only a weak reference names the list of modules, and that does not select a member of an archive.
    link_interpreters "$root/numpy" -Wl,--whole-archive "$prefix/lib/libnumpy.a" -Wl,--no-whole-archive \
        -llapack -fexceptions -lstdc++
}

pack_numpy() {
    local project metadata
    unpack_numpy
    (cd sources/numpy && apply_patches "$patches/numpy-layer")
    mkdir layer
    (cd sources/numpy && find numpy -name '*.py' -not -name conftest.py -print0 |
        grep -zvE '/(tests|src|code_generators|_build_utils|_examples|_pyinstaller|lapack_lite)/' |
        xargs -0 cp --parents -t ../../layer)
    (cd sources/mpi4py/src && find mpi4py -name '*.py' -exec cp --parents -t ../../../layer {} +)
    cp "$prefix/lib/numpy_config.py" layer/numpy/__config__.py
    cp "$numpy_files/reseed.py" layer/numpy/random/_reseed.py
    cp "$numpy_files/preload.py" layer/numpy/_distributor_init_local.py
    for project in numpy mpi4py; do
        metadata=$PWD/layer/$project-$(source_field $project version).dist-info
        mkdir -p "$metadata/licenses"
        cp sources/$project/PKG-INFO "$metadata/METADATA"
        (cd sources/$project && sed -n 's/^License-File: //p' PKG-INFO | grep -v /svml/ |
            xargs cp --parents -t "$metadata/licenses")
    done
    "$lapack_recipe"
    cp "$("$lapack_recipe" --directory)/LICENSE" "layer/numpy-$(source_field numpy version).dist-info/licenses/LAPACK.txt"
    mkdir -p "$root/numpy"
    pack_layer layer "$root/numpy/packages.tar" /opt/numpy
}

numpy_steps() {
    rebuild_without numpy "$prefix/lib/libnumpy.a"
    step numpy "Compiling numpy and mpi4py (up to 12 minutes of CPU time)" build_numpy "$include" "$toolchain" \
        source:{numpy,mpi4py} "$patches"/{numpy,mpi4py} "$numpy_files"/{build.py,modules.c,sse2.h}
    rebuild_without numpy-layer "$root/numpy/packages.tar"
    step numpy-layer "Packing numpy and mpi4py" pack_numpy @numpy @native "$numpy_files"/{reseed,preload}.py \
        "$patches/numpy-layer" "$(declare -f pack_layer)"
    rebuild_without numpy-link "$root"/numpy/python{,-threads}.wasm
    step numpy-link "Linking the interpreter with numpy" link_numpy @numpy "${link_inputs[@]}" \
        "$(recipe_key lapack)" "$repo/sdk/c/blas"
}
