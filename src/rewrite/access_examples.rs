//! Examples of all memory accesses, for the tests of the passes that change them.

/// Every instruction that accesses memory, as a statement that uses the address in local 0.
/// `pointer` is the type of an address. Results are stored at twice `result`, and copies also use
/// the address `other`.
pub fn statements(pointer: &str, result: u32, other: u32) -> Vec<String> {
    let mut all = Vec::new();
    let mut add = |name: String, operands: &str, has_result: bool| {
        let (name, lane) = name.split_once(' ').unwrap_or((&name, ""));
        let access = format!("({name} offset=16 {lane} (local.get 0) {operands})");
        let ty = &name[..name.find('.').unwrap()];
        let kept = format!("({ty}.store offset={result} ({pointer}.const {result}) {access})");
        all.push(if has_result { kept } else { access });
    };
    let widths = [("i32", ""), ("i32", "8"), ("i32", "16")].into_iter();
    for (ty, bits) in widths.chain(["", "8", "16", "32"].map(|bits| ("i64", bits))) {
        let value = format!("({ty}.const 77)");
        let unsigned = if bits.is_empty() { "" } else { "_u" };
        for kind in ["", "atomic."] {
            add(format!("{ty}.{kind}load{bits}{unsigned}"), "", true);
            add(format!("{ty}.{kind}store{bits}"), &value, false);
        }
        if !bits.is_empty() {
            add(format!("{ty}.load{bits}_s"), "", true);
        }
        for operation in ["add", "sub", "and", "or", "xor", "xchg"] {
            add(format!("{ty}.atomic.rmw{bits}.{operation}{unsigned}"), &value, true);
        }
        let operands = format!("({ty}.const 1) {value}");
        add(format!("{ty}.atomic.rmw{bits}.cmpxchg{unsigned}"), &operands, true);
    }
    let vector = "(v128.const i64x2 5 6)";
    for (ty, value) in [("f32", "(f32.const 2)"), ("f64", "(f64.const 2)"), ("v128", vector)] {
        add(format!("{ty}.load"), "", true);
        add(format!("{ty}.store"), value, false);
    }
    for shape in ["8x8_s", "8x8_u", "16x4_s", "16x4_u", "32x2_s", "32x2_u", "32_zero", "64_zero"] {
        add(format!("v128.load{shape}"), "", true);
    }
    for bits in [8, 16, 32, 64] {
        add(format!("v128.load{bits}_splat"), "", true);
        add(format!("v128.load{bits}_lane 1"), vector, true);
        add(format!("v128.store{bits}_lane 1"), vector, false);
    }
    let valid = format!("({pointer}.const {other})");
    for length in ["(i32.const 24)", "(i32.const 999)", "(i32.add (i32.const 2) (i32.const 3))"] {
        let length = length.replace("i32", pointer);
        all.push(format!("(memory.copy (local.get 0) {valid} {length})"));
        all.push(format!("(memory.copy {valid} (local.get 0) {length})"));
        all.push(format!("(memory.fill (local.get 0) (i32.const 9) {length})"));
    }
    all
}
