#!/usr/bin/env bash
# Builds a container image without a container engine. Sourced after lib.sh, never run.
#
# The archive is an OCI image layout (https://github.com/opencontainers/image-spec) with one layer. It also has the
# manifest.json that Docker releases before 25 need in order to load it.
set -euo pipefail

# The user and group of the node. cluster/kubernetes.yaml has the same number.
readonly image_user=65532

# Copies a file or directory of this machine into ROOT at the same path, following symbolic links.
copy_into() { # ROOT PATH
    mkdir -p "$1$(dirname "$2")"
    cp -rL "$2" "$1$2"
}

# Fills ROOT with the binary and what it needs at run time.
image_files() { # ROOT BINARY
    local tree=$1 library needed libc
    install -D -m 0755 "$2" "$tree/usr/bin/faasm"
    mapfile -t needed < <(ldd "$2" 2>/dev/null | grep -o '/[^ ]*')
    for library in "${needed[@]}"; do
        copy_into "$tree" "$library"
        [[ $library != */libc.so.* ]] || libc=$(dirname "$library")
    done
    # Before 2.34, glibc loads its name resolution from these files.
    for library in "${libc:-/none}"/{libnss_files,libnss_dns,libresolv}.so.2; do
        [ ! -e "$library" ] || copy_into "$tree" "$library"
    done
    # Public CAs for S3 and for the HTTP client of functions, and time zones for schedules.
    copy_into "$tree" /etc/ssl/certs/ca-certificates.crt
    mkdir -p "$tree/usr/share" "$tree/usr/share/doc/faasm"
    tar -C /usr/share --exclude={posix,right,localtime} -c zoneinfo | tar -C "$tree/usr/share" -x
    for library in /usr/share/doc/{libc6,gcc-*-base,ca-certificates,tzdata}/copyright; do
        [ ! -e "$library" ] || copy_into "$tree" "$library"
    done
    cp "${repo:?}/LICENSE" "$tree/usr/share/doc/faasm/"
    echo 'hosts: files dns' >"$tree/etc/nsswitch.conf"
    printf '%s\n' root:x:0:0::/:/none "faasm:x:$image_user:$image_user::/data:/none" >"$tree/etc/passwd"
    printf '%s\n' root:x:0: "faasm:x:$image_user:" >"$tree/etc/group"
    chmod -R u=rwX,go=rX "$tree"
    install -d -m 1777 "$tree/tmp"
    # Writable by group 0, for platforms that assign an arbitrary user.
    install -d -m 0770 "$tree/data"
}

# Moves FILE into the layout's blob store, and prints the fields of its descriptor.
add_blob() { # LAYOUT FILE MEDIA_TYPE
    local hash size
    hash=$(sha256sum <"$2" | cut -d ' ' -f 1)
    size=$(stat -c %s "$2")
    mv "$2" "$1/blobs/sha256/$hash"
    printf '"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s' "$3" "$hash" "$size"
}

blob_path() { # DESCRIPTOR
    [[ $1 =~ sha256:([0-9a-f]+) ]] && echo "blobs/sha256/${BASH_REMATCH[1]}"
}

# Writes the image faasm:VERSION to ARCHIVE. The same input gives the same bytes.
build_image() { # BINARY VERSION WORK_DIR ARCHIVE
    local version=$2 dir=$3 layout=$3/layout architecture diff_id layer config manifest
    local epoch=${SOURCE_DATE_EPOCH:-0}
    local tar=(tar --format=gnu --sort=name --mtime="@$epoch" --numeric-owner --group=0)
    case $(uname -m) in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) architecture=$(uname -m) ;;
    esac
    mkdir -p "$dir/root" "$layout/blobs/sha256"
    image_files "$dir/root" "$1"
    # A new volume inherits the owner of its mount point.
    (cd "$dir/root" && "${tar[@]}" --owner=0 --anchored --exclude=data -cf ../layer -- * &&
        "${tar[@]}" --owner="$image_user" -rf ../layer data)
    diff_id=$(sha256sum <"$dir/layer" | cut -d ' ' -f 1)
    gzip -n "$dir/layer"
    layer=$(add_blob "$layout" "$dir/layer.gz" layer.v1.tar+gzip)
    cat >"$dir/config" <<JSON
{
  "created": "$(date -u -d "@$epoch" +%FT%TZ)",
  "architecture": "$architecture",
  "os": "linux",
  "config": {
    "User": "$image_user:$image_user",
    "Env": ["PATH=/usr/bin", "HOME=/data", "FAASM_DATA_DIR=/data/node"],
    "Entrypoint": ["/usr/bin/faasm"],
    "Cmd": ["node", "--data-dir=/data/node", "--bootstrap", "--listen=0.0.0.0", "--advertise=localhost"],
    "WorkingDir": "/data",
    "Volumes": {"/data": {}},
    "ExposedPorts": {"7001/tcp": {}, "7101/udp": {}},
    "StopSignal": "SIGTERM",
    "Labels": {
      "org.opencontainers.image.title": "faasm",
      "org.opencontainers.image.version": "$version",
      "org.opencontainers.image.licenses": "Apache-2.0"
    }
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$diff_id"]},
  "history": [{"created_by": "scripts/package"}]
}
JSON
    config=$(add_blob "$layout" "$dir/config" config.v1+json)
    printf '{"schemaVersion":2,"mediaType":"%s","config":{%s},"layers":[{%s}]}\n' \
        application/vnd.oci.image.manifest.v1+json "$config" "$layer" >"$dir/manifest"
    manifest=$(add_blob "$layout" "$dir/manifest" manifest.v1+json)
    cat >"$layout/index.json" <<JSON
{
  "schemaVersion": 2,
  "mediaType": "application/vnd.oci.image.index.v1+json",
  "manifests": [{
    $manifest,
    "platform": {"architecture": "$architecture", "os": "linux"},
    "annotations": {
      "io.containerd.image.name": "docker.io/library/faasm:$version",
      "org.opencontainers.image.ref.name": "$version"
    }
  }]
}
JSON
    echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
    printf '[{"Config":"%s","RepoTags":["faasm:%s"],"Layers":["%s"]}]\n' \
        "$(blob_path "$config")" "$version" "$(blob_path "$layer")" >"$layout/manifest.json"
    "${tar[@]}" --owner=0 -C "$layout" -cf "$4" blobs index.json manifest.json oci-layout
}
