#!/usr/bin/env bash
# Downloads and patches the sources that sources.ini lists. Sourced after lib.sh, never run.
#
# These functions check each command themselves, because `set -e` has no effect in a command substitution.
# shellcheck disable=SC2154 # uses the variables of lib.sh
set -euo pipefail

source_manifest=$repo/sdk/toolchains/sources.ini
# A script adds its own manifest here if no other needs its sources. A change to the main one reinstalls the
# dependencies of every Python project.
extra_manifests=()
source_downloads=$(realpath -m "$faasm_cache/downloads")
# The largest download has 200 MB.
source_download_seconds=1800

# source_field NAME KEY prints a value of the manifest, or nothing if the section lacks the key.
source_field() {
    awk -v section="[$1]" -v key="$2" '
        /^\[/ { inside = $0 == section; found += inside }
        inside && $1 == key && $2 == "=" { sub(/^[^=]*= */, ""); print }
        END { exit !found }' "$source_manifest" "${extra_manifests[@]}" ||
        fail "$source_manifest has no source named $1"
}

has_sha256() {
    [ -f "$1" ] && [ "$(sha256sum <"$1")" = "$2  -" ]
}

download() {
    curl --fail --silent --show-error --location --retry 2 --connect-timeout 20 \
        --speed-time 120 --max-time "$source_download_seconds" "$@"
}

# Prints the URLs at which a path in Debian's pool may be found, starting with the archive that the path belongs to.
debian_urls() {
    local path=$1 mirror main=() security=()
    # shellcheck disable=SC2016 # a field name of apt
    for mirror in $(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 2>/dev/null) \
        http://deb.debian.org/debian{,-security}/; do
        case $mirror in
        http*security*) security+=("$mirror${path/#pool\/main/pool/updates/main}") ;;
        http*) main+=("$mirror${path/#pool\/updates/pool}") ;;
        esac
    done
    if [[ $path == pool/updates/* ]]; then main=("${security[@]}" "${main[@]}"); fi
    printf '%s\n' "${main[@]}" "${security[@]}" | awk '!seen[$0]++'
}

pypi_index() {
    local settings section pattern
    if [ -n "${PIP_INDEX_URL:-}" ]; then echo "$PIP_INDEX_URL" && return; fi
    settings=$(python3 -m pip config list 2>/dev/null) || true
    for section in download install global; do
        pattern="$section\.index-url='([^']+)'"
        if [[ $settings =~ $pattern ]]; then echo "${BASH_REMATCH[1]}" && return; fi
    done
    echo https://pypi.org/simple
}

# Looks PROJECT/FILE up on the project's page of the package index (PEP 503).
pypi_url() {
    local page link
    page=$(pypi_index)
    page=${page%/}/${1%%/*}/
    download "$page" | grep -oE "href=[\"'][^\"'#]+" | cut -c 7- | sed 's/&amp;/\&/g' | while read -r link; do
        if [[ /${link%%\?*} != */"${1#*/}" ]]; then continue; fi
        case $link in
        *://*) echo "$link" ;;
        //*) echo "${page%%//*}$link" ;;
        /*) echo "$(cut -d / -f -3 <<<"$page")$link" ;;
        *) echo "$page$link" ;;
        esac
    done
}

# Prints the URLs of the locations, in the order in which they are tried.
source_urls() {
    local location urls=()
    for location in "$@"; do
        case $location in
        debian:*) debian_urls "${location#*:}" ;;
        pypi:*) pypi_url "${location#*:}" || true ;;
        conda:*) echo "${CONDA_CHANNEL_ALIAS:-https://conda.anaconda.org}/conda-forge/${location#*:}" ;;
        *) urls+=("$location") ;;
        esac
    done
    printf '%s\n' "${urls[@]}"
}

# fetch_source NAME downloads a source unless it is cached, verifies it, and prints its absolute path.
fetch_source() (
    local sha256 locations file url
    sha256=$(source_field "$1" sha256) || exit
    read -ra locations <<<"$(source_field "$1" upstream) $(source_field "$1" fallback)"
    file=$source_downloads/${locations[0]##*/}
    if has_sha256 "$file" "$sha256"; then echo "$file" && exit; fi
    has curl || fail "curl is required to download ${file##*/}; install it, or save the file as $file"
    mkdir -p "${file%/*}" && partial=$(mktemp "$file.XXXXXX") || exit
    trap 'rm -f "$partial"' EXIT
    echo "Downloading ${file##*/}" >&2
    for url in $(source_urls "${locations[@]}"); do
        download --output "$partial" "$url" || continue
        if has_sha256 "$partial" "$sha256"; then
            chmod a+r "$partial" && mv "$partial" "$file" && echo "$file"
            exit
        fi
        echo "The download has the wrong checksum" >&2
    done
    fail "failed to download ${file##*/}; check the network connection, or save it as $file (SHA-256 $sha256)"
)

# apply_patches DIRECTORY applies DIRECTORY/*.patch to the working directory, in the order of their names.
apply_patches() {
    local file LC_ALL=C
    for file in "$1"/*.patch; do
        patch --batch --forward --silent --fuzz=0 --no-backup-if-mismatch -p1 --input "$file" ||
            fail "failed to apply $file"
    done
}

# recipe_key NAME prints a hash of the recipe in the directory NAME, and of the sources that it names after
# `fetch_source` or `unpack`.
recipe_key() (
    cd "$repo/sdk/toolchains" || exit
    {
        find "$1" -type f -not -name '*.pyc' -print0 | LC_ALL=C sort -z | xargs -0 sha256sum
        grep -rhoE '\b(fetch_source|unpack) [a-z0-9-]+' "$1" | cut -d ' ' -f 2 | LC_ALL=C sort -u | while read -r name; do
            if grep -qxF "[$name]" "$source_manifest"; then source_field "$name" sha256; fi
        done
    } | sha256sum | cut -c -32
)
