//! Keeps constants of quadruple precision exact in HLFIR's text. MLIR prints them in decimal, but
//! rounds a decimal literal to double precision when it reads one.

use rustc_apfloat::Float;
use rustc_apfloat::ieee::Quad;

const SEPARATORS: [char; 7] = ['[', ']', '(', ')', ',', ' ', '>'];

/// Replaces each such literal with its bits.
pub fn to_hexadecimal(text: &str) -> String {
    let edit = |line: &str| edit_line(line).unwrap_or_else(|| line.to_owned());
    text.split_inclusive('\n').map(edit).collect()
}

fn edit_line(line: &str) -> Option<String> {
    let (before, after) = line.split_once(" : ")?;
    if before.contains('"') || !after.split(' ').next()?.contains("f128") {
        return None;
    }
    let (_, values) = before.split_once("dense<").or(before.split_once("arith.constant "))?;
    let mut edited = before[..before.len() - values.len()].to_owned();
    for piece in values.split_inclusive(SEPARATORS) {
        let literal = piece.trim_end_matches(SEPARATORS);
        match literal.contains('.').then(|| literal.parse::<Quad>()) {
            Some(Ok(value)) => edited += &format!("{:#x}", value.to_bits()),
            _ => edited += literal,
        }
        edited += &piece[literal.len()..];
    }
    Some(format!("{edited} : {after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literals_of_quadruple_precision_change() {
        let text = "%a = arith.constant TENTH : f128 loc(#loc3)
            fir.global @a.0(dense<[(TENTH,TENTH), (TENTH,0x0)]> : tensor<2xcomplex<f128>>) : x
            %b = arith.constant 1.000000e-01 : f64
            %c = fir.string_lit \"arith.constant 1.5 : f128\"(25) : !fir.char<1,25>";
        let exact = text.replace("TENTH", "0x3ffb999999999999999999999999999a");
        assert_eq!(to_hexadecimal(&text.replace("TENTH", "1.000000e-01")), exact);
    }
}
