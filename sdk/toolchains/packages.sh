#!/usr/bin/env bash
# Installing packages of Debian and Ubuntu. Sourced after lib.sh, never run.
set -euo pipefail

# No download or installation takes longer than this; a mirror that hangs must not.
readonly most_seconds=1200

installed() {
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

# Whether the system's archives offer it. No pipe into `grep -q`: that stops reading at the first
# match, and what wrote may then count as failed.
available() {
    [[ $(apt-cache policy "$1" 2>/dev/null) =~ Candidate:\ [0-9] ]]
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

# require_tools TOOL... makes build tools available in PATH.
require_tools() {
    local tool
    for tool in "$@"; do has "$tool" || install_packages "$tool"; done
}
