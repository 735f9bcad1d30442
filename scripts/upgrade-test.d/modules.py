"""The assembled modules, and the location of the other guests."""

from pathlib import Path

GUESTS = Path(__file__).resolve().parent / "guests"
# Sleeps for 200 ms, so that every restart finds running calls, and then echoes its input.
# It is assembled, so that the load needs no compiler:
#   (module
#     (import "faasm" "input_read" (func $read (param i32 i32) (result i32)))
#     (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
#     (import "wasi_snapshot_preview1" "poll_oneoff"
#       (func $poll (param i32 i32 i32 i32) (result i32)))
#     (memory (export "memory") 1)
#     (func (export "_start")
#       (i32.store (i32.const 16) (i32.const 1))
#       (i64.store (i32.const 24) (i64.const 200000000))
#       (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 96)))
#       (drop (call $write (i32.const 128) (call $read (i32.const 128) (i32.const 1024))))))
FUNCTION = bytes.fromhex(
    "0061736d0100000001120360027f7f017f60047f7f7f7f017f600000024e0305666161736d0a696e7075745f7265"
    "6164000005666161736d0c6f75747075745f7772697465000016776173695f736e617073686f745f707265766965"
    "77310b706f6c6c5f6f6e656f66660001030201020503010001071302066d656d6f72790200065f73746172740003"
    "0a31012f00411041013602004118428084afdf00370300410041c000410141e00010021a41800141800141800810"
    "0010011a0b"
)
# Chains 16 children, traps unless all succeed, and echoes its input. A child, which has no input,
# computes for some tens of milliseconds:
#   (module
#     (import "faasm" "input_read" (func $read (param i32 i32) (result i32)))
#     (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
#     (import "faasm" "chain_name" (func $chain (param i32 i32 i32 i32) (result i32)))
#     (import "faasm" "await" (func $await (param i32 i64) (result i32)))
#     (memory (export "memory") 1)
#     (data (i32.const 0) "fanout")
#     (func $fan (param $left i32) (local $child i32)
#       (br_if 0 (i32.eqz (local.get $left)))
#       (local.set $child (call $chain (i32.const 0) (i32.const 6) (i32.const 0) (i32.const 0)))
#       (call $fan (i32.sub (local.get $left) (i32.const 1)))
#       (if (call $await (local.get $child) (i64.const -1)) (then unreachable)))
#     (func (export "_start") (local $n i32)
#       (if (local.tee $n (call $read (i32.const 128) (i32.const 1024)))
#         (then (call $fan (i32.const 16)) (drop (call $write (i32.const 128) (local.get $n))))
#         (else (loop
#           (local.tee $n (i32.add (local.get $n) (i32.const 1)))
#           (br_if 0 (i32.ne (i32.const 50000000))))))))
FANOUT = bytes.fromhex(
    "0061736d01000000011c0560027f7f017f60047f7f7f7f017f60027f7e017f60017f00600000024a040566616173"
    "6d0a696e7075745f72656164000005666161736d0c6f75747075745f7772697465000005666161736d0a63686169"
    "6e5f6e616d65000105666161736d056177616974000203030203040503010001071302066d656d6f72790200065f"
    "737461727400050a59022601017f2000450d00410041064100410010022101200041016b10042001427f10030440"
    "000b0b3001017f41800141800810002200044041101004418001200010011a050340200041016a22004180e1eb17"
    "470d000b0b0b0b0c010041000b0666616e6f7574"
)
#   (module (table 1 funcref) (table 1 funcref) (memory (export "memory") 1) (memory 1)
#     (func (export "_start")))
TWO_MEMORIES = bytes.fromhex(
    "0061736d010000000104016000000302010004070270000170000105050200010001071302066d656d6f72790200"
    "065f737461727400000a040102000b"
)
