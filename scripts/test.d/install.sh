#!/usr/bin/env bash
# Installers for the tools that the checks and the tests use. Sourced after lib.sh and sdk/toolchains/packages.sh, never run.
#
# An installer prints nothing if its tool is already installed, and exits if it fails. It checks each command itself,
# because `set -e` has no effect when scripts/setup treats the tool as optional.
# shellcheck disable=SC2154 # uses the variables of lib.sh and packages.sh
set -euo pipefail

readonly test_packages=(
    # Network namespaces, loop devices and deployments to several hosts.
    iproute2 procps mount e2fsprogs openssh-client systemd vagrant vagrant-libvirt
    # Counts system calls.
    strace
    # The Debian package and the container image.
    binutils dpkg-dev umoci python3-yaml
    # Native builds of Python extensions, and the wheel's virtual environment, with the system's Python.
    python3-dev python3-setuptools python3-venv
    # Reference implementations.
    gfortran libopenmpi-dev openmpi-bin libopenblas-dev liblapacke-dev
    # The image decoder of the inference example.
    libstb-dev
    # Build systems that drive the SDK's compilers.
    autoconf automake libtool m4 cmake ninja-build pkg-config
)

# These also hold for an outdated build, but not for a first build that was interrupted.
numpy_is_cached() {
    [ -e "$faasm_cache/python/numpy/python.wasm" ]
}

fortran_is_cached() {
    [ -e "$faasm_cache/fortran-required" ] || compgen -G "$faasm_cache/fortran/*/bin/flang" >/dev/null
}

# Python packages that are written in Rust are built for this target.
readonly rust_threads_target=wasm32-wasip1-threads

has_rust_threads_target() {
    has rustc && [ -d "$(rustc --print sysroot)/lib/rustlib/$rust_threads_target" ]
}

add_rust_threads_target() {
    has_rust_threads_target || timeout --foreground "$most_seconds" rustup target add $rust_threads_target
}

# Prints the system's interpreter if it can replace the one in PATH. It is built with profile-guided optimization, and so
# needs a quarter less time than one from pyenv.
fastest_python() {
    local print_version='import sys; print(sys.version_info[:2])'
    local check_parts='import ensurepip, os, sysconfig; os.stat(sysconfig.get_path("include") + "/Python.h")'
    if [ "$(/usr/bin/python3 -c "$check_parts; $print_version" 2>/dev/null)" = "$(python3 -c "$print_version")" ]; then
        echo /usr/bin/python3
    else
        echo python3
    fi
}

# install_venv NAME REQUIREMENT... creates a virtual environment in the cache.
install_venv() {
    local venv=$faasm_cache/$1 wanted=("${@:2}")
    if [ -x "$venv/bin/python3" ] && [ "$(cat "$venv/installed" 2>/dev/null)" = "${wanted[*]}" ]; then
        return
    fi
    say "Installing ${wanted[*]}"
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    "$(fastest_python)" -m venv --clear "$venv" || fail "failed to create the virtual environment $venv"
    timeout --foreground "$most_seconds" "$venv/bin/pip" install --quiet --retries 2 --disable-pip-version-check \
        "${wanted[@]}" || fail "failed to install ${wanted[*]} from PyPI; check the network connection"
    echo "${wanted[*]}" >"$venv/installed"
}

install_wheel_tools() {
    install_venv wheel-tools hatchling==1.33.0 wheel==0.48.0 auditwheel==6.8.2
}

# install_conda_package PROGRAM PACKAGE SHA256 unpacks a conda-forge package, which provides PROGRAM/bin/PROGRAM in the
# cache. The pinned packages are for x86-64 Linux. On other platforms, the program must be in PATH.
install_conda_package() {
    local program=$1 package=$2 sha256=$3 dir=$faasm_cache/$1
    local archive=$dir/download/$package.conda
    if [ "$(uname -sm)" != "Linux x86_64" ]; then
        has "$program" || fail "there is no pinned build of $program for $(uname -sm); install it in PATH"
        return
    fi
    if [ -x "$dir/bin/$program" ] && [ "$(cat "$dir/installed" 2>/dev/null)" = "$package" ]; then
        return
    fi
    say "Installing $package"
    rm -rf "$dir"
    curl --proto '=https' -fsSL --retry 2 --max-time "$most_seconds" --create-dirs -o "$archive" \
        "https://conda.anaconda.org/conda-forge/linux-64/$package.conda" ||
        fail "failed to download $package from conda-forge; check the network connection"
    echo "$sha256  $archive" | sha256sum --check --quiet - || fail "checksum mismatch for $package"
    unpack_conda_package "$archive" "$dir" || fail "failed to unpack $archive"
    rm -rf "$dir/download"
    echo "$package" >"$dir/installed"
}

# Compiling cargo-deny would take minutes.
install_cargo_deny() {
    install_conda_package cargo-deny cargo-deny-0.19.0-hb17b654_0 \
        2fde7b941f0dbffabd1bbf73bd28bc7f68b122b3aa096fb8da26feca76000ce8
}

# The tests need Go 1.24, and Debian 12 has 1.19.
install_go() {
    install_conda_package go go-1.25.10-h1a1113d_0 88e0c854916c3b29d80520e2fe96a138938a4987dd3374df9c62109672e7bd82
}

# Only unpacks promtool, because installing its package would also start a Prometheus server.
install_promtool() {
    local dir=$faasm_cache/promtool package=prometheus
    if has promtool || [ -x "$dir/promtool" ]; then
        return
    fi
    say "Installing promtool"
    update_lists
    rm -rf "$dir"
    mkdir -p "$dir/download"
    # Newer releases of Debian package it separately.
    if available promtool; then package=promtool; fi
    (cd "$dir/download" && timeout --foreground "$most_seconds" apt-get -q -o Acquire::Retries=3 download $package &&
        dpkg-deb --extract ./*.deb . && mv usr/bin/promtool ..) ||
        fail "failed to extract promtool from the package $package; check the network connection"
    rm -rf "$dir/download"
}

# Only unpacks nginx, because installing its package would also start a server on port 80.
install_nginx() {
    local dir=$faasm_cache/nginx
    if has nginx || "$dir/nginx" -v 2>/dev/null; then
        return
    fi
    say "Installing nginx"
    update_lists
    rm -rf "$dir"
    mkdir -p "$dir/download"
    (cd "$dir/download" && timeout --foreground "$most_seconds" apt-get -q -o Acquire::Retries=3 download nginx &&
        dpkg-deb --extract ./*.deb . && mv usr/sbin/nginx .. && ../nginx -v) ||
        fail "failed to extract nginx from its package; check the network connection, or install nginx in PATH"
    rm -rf "$dir/download"
}

# The tests start their own sshd, so the system's service is neither started nor enabled.
install_sshd() {
    local unit=/etc/systemd/system/ssh.service masked=no status=0
    if [ -x /usr/sbin/sshd ]; then
        return
    fi
    if [ ! -e $unit ] && [ -d /etc/systemd/system ]; then
        as_root ln -s /dev/null $unit || fail "failed to mask $unit"
        masked=yes
    fi
    (install_packages openssh-server) || status=$?
    if [ $masked = yes ]; then
        as_root rm $unit
        if [ -d /run/systemd/system ]; then as_root systemctl disable --quiet ssh.service || true; fi
        as_root rm -f /etc/systemd/system/multi-user.target.wants/ssh.service /etc/systemd/system/sshd.service
    fi
    [ $status = 0 ] || exit $status
}

install_test_packages() {
    install_packages "${test_packages[@]}"
    install_sshd
    install_nginx
}
