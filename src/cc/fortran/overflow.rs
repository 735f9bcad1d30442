//! Rejects an array whose constant size overflows flang's 64 bits. Such an array is small in the IR,
//! so only flang's table of symbols reveals it. That is too large to print for every source.

use super::Untranslatable;

/// Flang's warning, and what remains in the IR of a size that has become zero or negative.
const SYMPTOMS: [&str; 5] = [
    "INTEGER(8) multiplication overflowed",
    "@malloc(i64 1)",
    " = mul i64 0, ",
    " = mul i64 -",
    " common global [1 x i8]",
];

pub fn is_suspected(messages: &str, ir: &str) -> bool {
    SYMPTOMS.iter().any(|symptom| messages.contains(symptom) || ir.contains(symptom))
}

/// Reads lines such as `a, SAVE: ObjectEntity type: REAL(4) shape: 1_8:9_8,1_8:n`.
pub fn check(symbols: &str) -> Result<(), Untranslatable> {
    let constant = |text: &str| text.strip_suffix("_8")?.parse::<i128>().ok();
    let extent = |(lower, upper)| Some((constant(upper)? - constant(lower)? + 1).max(0));
    for line in symbols.lines().filter(|line| line.contains(": ObjectEntity type: ")) {
        let words =
            || line.trim_start().split([' ', ',']).take_while(|it| !it.starts_with("init:"));
        let length = words().find_map(|word| constant(word.strip_prefix("CHARACTER(")?));
        let extents = words().filter_map(|word| extent(word.split_once(':')?));
        if extents.fold(length.unwrap_or(1), i128::saturating_mul) > i128::from(u32::MAX) {
            let name = line.trim_start().split([' ', ',', ':']).next().unwrap_or_default();
            return Err(Untranslatable::new(name, "an array of 4 GiB or more"));
        }
    }
    Ok(())
}
