#!/usr/bin/env bash
# The packages with prebuilt runtimes: the wheel, and the Debian package faasm-runtimes. Sourced, never run.
# shellcheck disable=SC2154 # shares its variables with scripts/package
set -euo pipefail

# The default limit of package indexes.
readonly max_wheel_bytes=100000000

# Installs what the builds of the Python packages need, so that none fails hours later.
install_package_tools() {
    if [[ ,${python_packages:-scipy}, == *,@(scipy|scikit-learn),* ]]; then
        has pkg-config || install_packages pkg-config
    fi
    if [[ ,${python_packages:-rpds-py}, == *,@(pydantic-core|rpds-py),* ]]; then
        has rustc || fail "some Python packages are written in Rust; run ./scripts/setup"
        add_rust_threads_target || fail "failed to add the target $rust_threads_target to Rust; add it, or choose other --packages"
    fi
}

# Builds what the cache lacks, and writes the directories `runtimes` and `licenses` into DIRECTORY.
pack_runtimes() ( # DIRECTORY
    local recipes=$repo/sdk/toolchains names sysroot
    FAASM_CACHE=$(realpath -m "$faasm_cache")
    export FAASM=$binary FAASM_CACHE
    unset WASI_SDK_PATH FAASM_TOOLCHAIN FAASM_PYTHON_RUNTIME
    install_package_tools
    "$recipes/c/build"
    "$recipes/c/build" --abi lp64
    "$recipes/lapack/build" --all
    "$recipes/python/build" --with numpy
    # The interpreter for the host in the cache was linked against this machine's glibc.
    sysroot=$(prepare_sysroot "$(uname -m)")
    PATH=$sysroot/commands:$PATH "$recipes/python/build" --native "$sysroot/python"
    mkdir "$work/wheels"
    if [ "$python_packages" != none ]; then
        IFS=, read -ra names <<<"$python_packages"
        "$repo/sdk/python/tools/build" --wheels "$work/wheels" "${names[@]}"
    fi
    python3 "$parts/runtimes.py" --python "$FAASM_CACHE/python" --native "$sysroot/python" --wheels "$work/wheels" \
        --cache "$target/runtimes" --out "$1" \
        "$("$recipes/c/build" --directory)" "$("$recipes/c/build" --abi lp64 --directory)" \
        "$("$recipes/lapack/build" --directory)"
)

# Prints the oldest version of glibc on which a wheel with this binary runs.
wheel_glibc() { # BINARY
    {
        echo "$oldest_glibc"
        objdump --private-headers "$1" | sed -n 's/.*\bGLIBC_\(2\.[0-9]*\).*/\1/p'
    } | sort -V | tail -n 1
}

# Builds the client's own project, with the binary and the runtimes added. Prints the path of the wheel.
build_wheel() { # BINARY OUTPUT_DIRECTORY
    local project=$work/wheel python=$faasm_cache/wheel-tools/bin/python3 licenses glibc name size
    glibc=$(wheel_glibc "$1") || exit
    if [ "$glibc" != "$oldest_glibc" ]; then
        echo "warning: this binary needs glibc $glibc, and so will the wheel; omit --binary to build one for $oldest_glibc" >&2
    fi
    install_wheel_tools
    pack_runtimes "$project"
    python3 -X utf8 "$parts/crate_licenses.py" >"$project/licenses/rust-crates.txt"
    mv "$project/licenses" "$project/bundled"
    cp -r "$repo"/sdk/python/{src,README.md} "$repo/LICENSE" "$1" "$project"
    # hatchling's patterns are not recursive.
    licenses=$(cd "$project" && find LICENSE bundled -type f -printf '"%p", ')
    sed "/^license = /a license-files = [$licenses]" "$repo/sdk/python/pyproject.toml" - \
        >"$project/pyproject.toml" <<'TOML'

[tool.hatch.build.targets.wheel.shared-scripts]
faasm = "faasm"

[tool.hatch.build.targets.wheel.shared-data]
runtimes = "lib/faasm/runtimes"
TOML
    python=$(realpath --no-symlinks "$python")
    (cd "$project" && "$python" -m hatchling build --target wheel >/dev/null)
    name=$("$python" -m wheel tags --platform-tag "manylinux_${glibc/./_}_$(uname -m)" "$project"/dist/*.whl)
    [[ $name == "faasm-$version-"* ]] || fail "$name cannot contain a binary of version $version"
    python3 -B "$parts/check_glibc.py" "$glibc" "$project/dist/$name" || exit
    size=$(stat -c %s "$project/dist/$name")
    [ "$size" -lt $max_wheel_bytes ] ||
        fail "the wheel has $size bytes, which exceeds $max_wheel_bytes; use a release binary, or fewer --packages"
    install -D -m 0644 "$project/dist/$name" "$2/$name"
    echo "$2/$name"
}

# Prints the path of the package.
build_runtimes_package() { # OUTPUT_DIRECTORY
    local tree=$work/faasm-runtimes architecture
    local documents=$tree/usr/share/doc/faasm-runtimes
    architecture=$(dpkg --print-architecture)
    mkdir -p "$tree/DEBIAN" "$documents" "$1"
    pack_runtimes "$tree/usr/lib/faasm"
    mv "$tree/usr/lib/faasm/licenses" "$documents"
    echo "The licence of each component is in /usr/share/doc/faasm-runtimes/licenses." >"$documents/copyright"
    (cd "$tree" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
    check_glibc "$tree"
    cat >"$tree/DEBIAN/control" <<CONTROL
Package: faasm-runtimes
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk "$tree" | cut -f 1)
Depends: faasm (= $version), libc6 (>= $oldest_glibc)
Recommends: curl, python3
Section: devel
Priority: optional
Description: prebuilt runtimes for faasm functions
 CPython with numpy and other native packages, the C and C++ libraries, BLAS and
 LAPACK, all for WebAssembly. Only machines that build functions need them.
CONTROL
    # The archives are already compressed.
    dpkg-deb --root-owner-group -Zgzip -z1 --build "$tree" "$1/faasm-runtimes_${version}_$architecture.deb" >/dev/null
    echo "$1/faasm-runtimes_${version}_$architecture.deb"
}
