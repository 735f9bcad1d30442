# shellcheck shell=bash
# Sourced by the wrappers in this directory. Sets `faasm` to the binary that implements them: $FAASM, the one that
# belongs to this copy of the SDK, or the one in PATH.

find_faasm() {
    local sdk=${BASH_SOURCE[0]%/*} built
    local root=${sdk%/sdk/c}
    faasm=${FAASM:-}
    if [ -e "$root/Cargo.toml" ]; then
        # In a checkout, the SDK's sources may be newer than those in the binary.
        export FAASM_SDK_DIR=$sdk
        if [ -n "$faasm" ]; then return; fi
        for built in "${CARGO_TARGET_DIR:-$root/target}"/{debug,release,dist}/faasm; do
            if [ "$built" -nt "$faasm" ]; then faasm=$built; fi
        done
        if [ -n "$faasm" ]; then return; fi
        echo "${0##*/}: building faasm, which contains the compiler driver" >&2
        (cd "$root" && cargo build --workspace --locked --bin faasm --examples >&2 </dev/null)
        faasm=${CARGO_TARGET_DIR:-$root/target}/debug/faasm
    elif [ -z "$faasm" ] && [ -x "$root/faasm" ]; then
        # The binary that unpacked the SDK has left a link to itself.
        faasm=$root/faasm
    elif [ -z "$faasm" ] && ! faasm=$(command -v faasm); then
        echo "${0##*/}: faasm is not in PATH; set FAASM to its path" >&2
        exit 1
    fi
}

find_faasm
