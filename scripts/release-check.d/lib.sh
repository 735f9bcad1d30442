#!/usr/bin/env bash
# Shared code of the release steps. Sourcing it enters a temporary directory outside the checkout.
# shellcheck disable=SC2034 # the steps use the variables
source "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

# Update these after each release.
readonly previous_version=0.4 previous_commit=be939802

readonly step_dir=${RELEASE_STEP_DIR:?run this step through scripts/release-check}
readonly release_binary=${step_dir%/*}/release-build/bin/faasm
# What the README's Python example prints.
readonly sum_of_squares=332833500

failed_parts=()
work=$(mktemp -d "${TMPDIR:-/tmp}/faasm-release-XXXXXX")
readonly work
trap 'rm -rf "$work"' EXIT
cd "$work"

# export_tree TREE DIRECTORY copies the files of a git tree or commit into a new directory.
export_tree() {
    mkdir "$2"
    git -C "$repo" archive "$1" | tar --no-same-owner -xC "$2"
}

# Makes `faasm` run the given binary, and hides the user's own cluster and Python modules.
use_binary() {
    export PATH=${1%/*}:$PATH FAASM_DATA_DIR=$work/cluster XDG_CONFIG_HOME=$work/config
    unset PYTHONPATH
}

# expect_output TEXT COMMAND... fails unless the command succeeds and prints exactly this text.
expect_output() {
    local output
    say "${*:2}"
    output=$("${@:2}") || fail "\`${*:2}\` failed: $output"
    [ "$output" = "$1" ] || fail "\`${*:2}\` printed '$output' instead of '$1'"
    echo "$output"
}

# once PART COMMAND... runs a part of a long step. If it passed before the step was interrupted, it only prints that output.
# A failure does not stop the step, which must end with `require_all_parts`.
once() {
    local output=$step_dir/$1.output status
    say "$1"
    if [ -e "$output" ]; then
        cat "$output"
    else
        set +e
        (set -e && "${@:2}") 2>&1 | tee "$output.partial"
        status=$?
        set -e
        if [ $status = 0 ]; then mv "$output.partial" "$output"; else failed_parts+=("$1"); fi
    fi
}

require_all_parts() {
    [ ${#failed_parts[@]} = 0 ] || fail "these parts failed:$(printf ' "%s"' "${failed_parts[@]}")"
}

# run_unittest PYTHON ARGUMENT... saves the report of unittest in $work/report, and fails if a test fails or is skipped.
run_unittest() {
    "$1" -B -m unittest -v "${@:2}" 2>&1 | tee "$work/report"
    grep -qx OK "$work/report" || fail "some tests were skipped; the log has the reasons"
}

# A client starts its own node only if no data directory is selected and the default one has no cluster.
without_cluster() {
    env -u FAASM_DATA_DIR HOME="$work" FAASM_CACHE="$faasm_cache" "$@"
}

# Gives `as_nobody` a home with an empty cache, and the system's commands except for its build tools and Python.
prepare_nobody() {
    mkdir bin
    ln -s /usr/bin/* bin
    rm -f bin/{*clang*,*llvm*,*lld*,wasm-ld*,*gcc*,*g++*,cc,c++,cpp,as,ld,ar,ranlib,make,patch,perl,xz,zstd,unzip} \
        bin/{python*,pip*,npm,cargo,sudo,faasm}
    chown nobody "$work"
}

as_nobody() {
    setpriv --reuid nobody --regid nogroup --clear-groups env -u FAASM_CACHE --unset=XDG_{CACHE,CONFIG,DATA}_HOME \
        -u XDG_RUNTIME_DIR -u WASI_SDK_PATH HOME="$work" TMPDIR="$work" PATH="$work/bin" LANG=C.UTF-8 LANGUAGE=de "$@"
}

run_quick_start() {
    faasm setup
    local -x FAASM_ABI=lp64
    faasm new hello
    cd hello
    expect_output 'Hello, Ada!' without_cluster faasm run --input Ada
    faasm cluster up --nodes 3
    faasm upload
    expect_output 'Hello, Grace!' faasm invoke hello --input Grace
    faasm cluster down
    "$repo/tests/kit/report-panics" "$FAASM_DATA_DIR"
    cd ..
}

# Saves the example in the README of a directory as example.py.
save_python_example() {
    awk '/^```/ && inside { exit } inside; /^```python$/ { inside = 1 }' "$1/README.md" >example.py
}

# Installs the Python client of a git tree into `venv`, and saves the example in its README as example.py.
install_python_client() {
    export_tree "$1" client-source
    python3 -m venv venv
    venv/bin/pip install --disable-pip-version-check ./client-source/sdk/python
    save_python_example client-source
    rm -r client-source
}

# Runs the example on the node that it starts itself, and then on a cluster.
run_python_example() {
    expect_output $sum_of_squares without_cluster venv/bin/python3 example.py
    faasm cluster up --nodes 3
    expect_output $sum_of_squares venv/bin/python3 example.py
    faasm cluster down
    "$repo/tests/kit/report-panics" "$FAASM_DATA_DIR"
}
