#!/usr/bin/env bash
# The pinned sources of the Python runtime, and how they are downloaded. Sourced, never run.
# shellcheck disable=SC2034,SC2154 # shares its variables with ../python
set -euo pipefail

# Each entry has a SHA-256 hash, a SHA-1 hash, a path on a Debian mirror, and the upstream URL if upstream publishes the
# same file. Debian removes superseded versions from its mirrors, but snapshot.debian.org keeps every file under its
# SHA-1 hash. Only the SHA-256 hash is trusted.
declare -rA sources=(
    [cpython]="1e66a7945a48390ee4c2a4268a0e4185884059a13c4aab6d148aa208deea4a76 ad29f70f33312d40732a850013cd24ad7c2cafb5
        pool/main/p/python3.13/python3.13_3.13.15.orig.tar.xz
        https://www.python.org/ftp/python/3.13.15/Python-3.13.15.tar.xz"
    [openssl]="809c73022dfbda5dc7c6c6908cb838d59cbbace61c02f4e6b5cbf0b3c456ca03 ac76a8328b88684130bd89ade4ae30e2627fe0ab
        pool/updates/main/o/openssl/openssl_3.5.10.orig.tar.gz
        https://github.com/openssl/openssl/releases/download/openssl-3.5.10/openssl-3.5.10.tar.gz"
    [expat]="6e8ce7b52ebbaa423c59becc7cf1e6875c42e49228c062ac8123c10e700cec27 757c277106dfab05e1ad895d31ed63c82b438c04
        pool/updates/main/e/expat/expat_2.9.0.orig.tar.gz"
    [sqlite]="05366adc8ee80c6b1faa71285b49d133c2121238ca58934b077fdeb95934abd4 de280fe9be54a8b703352cfe890b06f4db8013f2
        pool/main/s/sqlite3/sqlite3_3.53.4.orig.tar.xz"
    [zlib]="7b6903eb019983987b7112eccf90f1703f1c6c0e0cede36564bf611d19ca579d 4db0dac92273fb295e6064d9be076e124f6c71bd
        pool/main/z/zlib/zlib_1.3.dfsg+really1.3.2.orig.tar.gz"
    [bzip2]="ab5a03176ee106d3f0fa90e381da478ddae405918153cca248e682cd0c4a2269 bf7badf7e248e0ecf465d33c2f5aeec774209227
        pool/main/b/bzip2/bzip2_1.0.8.orig.tar.gz
        https://sourceware.org/pub/bzip2/bzip2-1.0.8.tar.gz"
    [xz]="4ce24038fd4221e0d13bc1a2de7a4db56e90b92b3bf75321f6c14be73f65de4b b1345221051ef5ac65297926418b56d2b941fe64
        pool/main/x/xz-utils/xz-utils_5.8.4.orig.tar.xz
        https://github.com/tukaani-project/xz/releases/download/v5.8.4/xz-5.8.4.tar.xz"
)
# Mozilla's root certificates.
readonly certifi=(certifi==2026.10.19.post1 1324c476b4811eff41a8bc2122cd0bbd4d9c7234c725446d99ab1612b3a7fdd2)

# The largest download has 53 MB.
readonly download_seconds=900

has_hash() {
    [ -f "$1" ] && [ "$(sha256sum <"$1")" = "$2  -" ]
}

# Prints the URLs at which a path in Debian's pool may be found, starting with the system's own mirrors.
mirror_urls() {
    local path=$1 mirror
    {
        # shellcheck disable=SC2016 # a field name of apt
        if has apt-get; then apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian'; fi
        printf '%s\n' http://deb.debian.org/debian{,-security}/
    } | while read -r mirror; do
        case $mirror in
        http*security*) echo "$mirror${path/#pool\/main/pool/updates/main}" ;;
        http*) echo "$mirror${path/#pool\/updates/pool}" ;;
        esac
    done | awk '!seen[$0]++'
}

# Downloads an entry of `sources` unless it is cached, and prints the file's path.
fetch_source() {
    local sha256 sha1 path upstream file url
    read -r sha256 sha1 path upstream <<<"${sources[$1]//$'\n'/}"
    file=$root/downloads/${path##*/}
    if has_hash "$file" "$sha256"; then echo "$file" && return; fi
    for url in $(mirror_urls "$path") $upstream "https://snapshot.debian.org/file/$sha1"; do
        echo "Downloading ${path##*/}" >&2
        curl --fail --silent --show-error --location --retry 2 --connect-timeout 20 --max-time "$download_seconds" \
            --output "$file.part" "$url" || continue
        if has_hash "$file.part" "$sha256"; then mv "$file.part" "$file" && echo "$file" && return; fi
        echo "The download has the wrong checksum" >&2
    done
    rm -f "$file.part"
    fail "failed to download ${path##*/}; check the network connection, or save it as $file (SHA-256 $sha256)"
}

# unpack NAME [TAR_ARGUMENT...] extracts an entry of `sources` into the working directory.
unpack() {
    local archive
    archive=$(fetch_source "$1")
    tar -xf "$archive" --no-same-owner --strip-components=1 "${@:2}"
}

# fetch_wheel NAME==VERSION SHA256 downloads a pure Python wheel unless it is cached, and prints the file's path.
fetch_wheel() {
    local file=$root/downloads/${1/==/-}-py3-none-any.whl partial=$root/downloads/wheel.part
    if ! has_hash "$file" "$2"; then
        rm -rf "$partial"
        timeout --foreground "$download_seconds" python3 -m pip download --quiet --disable-pip-version-check --no-deps \
            --no-cache-dir --only-binary=:all: --platform any --python-version 3.13 --dest "$partial" "$1" >&2 ||
            fail "failed to fetch $1 from PyPI; check the network connection"
        has_hash "$partial"/*.whl "$2" || fail "checksum mismatch for $1"
        mv "$partial"/*.whl "$file"
        rmdir "$partial"
    fi
    echo "$file"
}
