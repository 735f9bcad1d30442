# shellcheck shell=bash
# The intrinsics of x86 give the same bits, and are not compiled lane by lane.
source=$(dirname "$0")/intrinsics.c
for options in -O2 "${SDK:+-mno-simd128}"; do
    "$CC" -mavx2 -mfma "${options:--O0}" "$source" -lm
    run a.out
done
if [ -n "$SDK" ]; then
    "$CC" -S "$source" -o code.s
    grep -q i8x16.bitmask code.s
    awk '/^test_.*:/ { name = $1 } /end_function/ { name = "" } name && /extract_lane/ { print name, $1 }' code.s
fi
