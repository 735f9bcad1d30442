#!/usr/bin/env bash
# The programs without which nothing can be built, including Rust. Sourced after sdk/toolchains/packages.sh, never run.
#
# It looks for programs, not for packages, so that a system without dpkg and a user without root can proceed.
# shellcheck disable=SC2154 # uses the variables of lib.sh and packages.sh
set -euo pipefail

rust_version() {
    sed -n 's/^rust-version = "\(.*\)"/\1/p' "$repo/Cargo.toml"
}

has_old_rust() {
    has cargo && ! printf '%s\n' "$(rust_version)" "$(cd "$repo" && cargo --version | cut -d ' ' -f 2)" | sort -VC
}

# missing_programs PROGRAM... prints those that are missing. `cargo` is left out, because rustup installs it.
missing_programs() {
    local program
    for program in "$@"; do
        [ "$program" = cargo ] || has_tool "$program" || echo "$program"
    done
}

# A minimal Debian system lacks them, and then cannot download anything.
has_certificates() {
    [ -s "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" ]
}

packages_of() {
    local program
    for program in "$@"; do tool_packages "$program"; done | xargs
}

describe_program() {
    case $1 in
    cc) echo "a C compiler with the headers of the C library" ;;
    python3) echo "Python 3.10 or later, with its ssl module" ;;
    llvm) echo "clang 22 with its linker and archiver" ;;
    *) echo "$1" ;;
    esac
}

# check_prerequisites PROGRAM... fails with a list of everything that is missing and cannot be installed.
check_prerequisites() {
    local missing program problems=()
    mapfile -t missing < <(missing_programs "$@")
    if [ ${#missing[@]} -gt 0 ] && ! can_install_packages; then
        for program in "${missing[@]}"; do
            problems+=("$(describe_program "$program") (on Debian: apt-get install $(packages_of "$program"))")
        done
    fi
    if [[ " $* " == *" cargo "* ]] && has_old_rust; then
        problems+=("Rust $(rust_version) or later (run \`rustup update\`, or see https://rustup.rs)")
    fi
    [ ${#problems[@]} = 0 ] ||
        fail "install these programs, and run the command again:$(printf '\n  - %s' "${problems[@]}")"
}

# install_prerequisites PROGRAM... installs those that are missing, and fetches the crates if `cargo` is among them.
install_prerequisites() {
    local missing packages
    mapfile -t missing < <(missing_programs "$@")
    if [ ${#missing[@]} -gt 0 ]; then
        read -ra packages <<<"$(packages_of "${missing[@]}")"
        install_packages "${packages[@]}"
        # The system's package may be too old.
        FAASM_SYSTEM_PACKAGES=no check_prerequisites "$@"
    fi
    if ! has_certificates && can_install_packages; then install_packages ca-certificates; fi
    if [[ " $* " == *" cargo "* ]]; then
        install_rust
        fetch_crates
    fi
}

install_rust() {
    if has cargo; then
        return
    fi
    say "Installing Rust"
    curl --proto '=https' --tlsv1.2 -sSf --max-time "$most_seconds" https://sh.rustup.rs |
        sh -s -- -y --profile minimal --component rustfmt --component clippy ||
        fail "failed to install Rust; check the network connection, or see https://rustup.rs"
    PATH=$HOME/.cargo/bin:$PATH
}

# Crates are fetched now, so that what follows works without a network.
fetch_crates() {
    if (cd "$repo" && cargo fetch --locked --offline --quiet 2>/dev/null); then
        return
    fi
    say "Fetching crates"
    (cd "$repo" && timeout "$most_seconds" cargo fetch --locked) ||
        fail "failed to fetch the crates in Cargo.lock; check the network connection"
}
