#!/usr/bin/env bash
# Installs packages of Debian and Ubuntu, and build tools. Sourced after lib.sh, never run.
set -euo pipefail

# shellcheck source=sdk/toolchains/sources.sh
source "$(dirname "${BASH_SOURCE[0]}")/sources.sh"
# shellcheck source=sdk/toolchains/conda.sh
source "$(dirname "${BASH_SOURCE[0]}")/conda.sh"

# No download or installation takes longer than this; a mirror that hangs must not.
readonly most_seconds=1200

installed() {
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

# Whether the system's archives offer it. No pipe into `grep -q`: that stops reading at the first
# match, and what wrote may then count as failed.
available() {
    [[ $(LC_ALL=C apt-cache policy "$1" 2>/dev/null) =~ Candidate:\ [0-9] ]]
}

# What of the packages is missing. A tool that is there in another way counts as installed.
missing_packages() {
    local package
    for package in "$@"; do
        case $package in
        gcc | g++ | make | curl | python3) has "$package" && continue ;;
        xz-utils) has xz && continue ;;
        python3-pip) python3 -m pip --version >/dev/null 2>&1 && continue ;;
        esac
        installed "$package" || echo "$package"
    done
}

apt_get() {
    as_root env DEBIAN_FRONTEND=noninteractive timeout "$most_seconds" apt-get -y -q \
        -o Acquire::Retries=3 -o DPkg::Lock::Timeout=300 "$@"
}

# Once a run. An archive that does not answer need not be the one that has the packages.
lists_updated=no
update_lists() {
    if [ $lists_updated = no ]; then apt_get update || true; fi
    lists_updated=yes
}

install_packages() {
    local missing
    mapfile -t missing < <(missing_packages "$@")
    if [ ${#missing[@]} -eq 0 ]; then
        return
    fi
    has apt-get || fail "these packages are missing, and apt-get is not available: ${missing[*]}"
    say "Installing ${missing[*]}"
    update_lists
    apt_get install --no-install-recommends --no-remove "${missing[@]}" ||
        fail "failed to install ${missing[*]}; check the network connection"
}

# Whether this user can install the system's packages. Only an administrator is asked for a password.
can_install_packages() {
    [ "${FAASM_SYSTEM_PACKAGES:-}" != no ] && has apt-get || return
    if [ "$(id -u)" = 0 ]; then return 0; fi
    has sudo || return
    sudo -n true 2>/dev/null || { [ -t 0 ] && [[ " $(id -Gn) " =~ \ (sudo|admin|wheel)\  ]] && sudo -v; }
}

has_tool() {
    case $1 in
    llvm) has clang-22 && has wasm-ld-22 && has llvm-ar-22 ;;
    # A compiler may be installed without the libc's headers, and perl without its standard modules.
    cc) cc -include stdio.h -x c - -o /dev/null <<<'int main(void) { return 0; }' 2>/dev/null ;;
    perl) perl -MFindBin -MIPC::Cmd -e 1 2>/dev/null ;;
    python3) python3 -c 'import ssl, sys; sys.exit(sys.version_info < (3, 10))' 2>/dev/null ;;
    *) has "$1" ;;
    esac
}

tool_packages() {
    case $1 in
    llvm) echo {clang,lld,llvm}-22 ;;
    cc) echo gcc libc6-dev ;;
    ar) echo binutils ;;
    xz) echo xz-utils ;;
    curl) echo curl ca-certificates ;;
    *) echo "$1" ;;
    esac
}

# require_tools TOOL... makes build tools available in PATH, from the system's packages or else from conda-forge. A tool
# is a command, `cc` for a native C compiler, or `llvm` for clang 22 with its linker and archiver.
require_tools() {
    local tool packages
    for tool in "$@"; do
        if has_tool "$tool"; then continue; fi
        read -ra packages <<<"$(tool_packages "$tool")"
        if [ ! -d "$(conda_directory "$tool")" ] && can_install_packages; then
            update_lists
            if available "${packages[0]}" && (install_packages "${packages[@]}") && has_tool "$tool"; then continue; fi
        fi
        if [ "$(uname -sm)" != "Linux x86_64" ] || ! conda_packages "$tool" >/dev/null; then
            fail "$tool is required, but cannot be installed automatically; install ${packages[*]}"
        fi
        use_conda_tool "$tool"
    done
}
