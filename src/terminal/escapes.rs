//! Removes what could control a terminal from text that guests or other users wrote. Escape
//! sequences can set the clipboard, rewrite earlier lines, or make the terminal type into the shell.
//!
//! The output is rebuilt from what the parser recognised, so it has only valid UTF-8 without control
//! characters, `\n`, `\r`, tabs, and complete sequences that select colours or emphasis (SGR).

use anstyle_parse::{Params, Parser, Perform};

/// Maximum length of a sequence in bytes. This bounds the parser's memory and the text that an
/// unterminated sequence hides; what follows is shown as text.
const MAX_SEQUENCE: usize = 4096;

/// Filters one stream, whose sequences and characters may be split across chunks.
#[derive(Default)]
pub struct EscapeFilter {
    parser: Parser,
    allowed: AllowedOutput,
    /// Bytes consumed since the last output.
    consumed: usize,
}

#[derive(Default)]
struct AllowedOutput {
    text: String,
    /// Whether a colour or emphasis may be in effect.
    is_styled: bool,
    /// Whether the last byte completed a control sequence.
    has_dispatched: bool,
}

impl EscapeFilter {
    /// Returns the part of the next chunk that is safe to display.
    pub fn filter(&mut self, bytes: &[u8]) -> String {
        for &byte in bytes {
            if byte == b'\n' || self.consumed >= MAX_SEQUENCE {
                self.abandon_sequence();
            }
            let before = self.allowed.text.len();
            self.parser.advance(&mut self.allowed, byte);
            let has_dispatched = std::mem::take(&mut self.allowed.has_dispatched);
            let is_done = has_dispatched || self.allowed.text.len() > before;
            self.consumed = if is_done { 0 } else { self.consumed + 1 };
        }
        std::mem::take(&mut self.allowed.text)
    }

    /// Ends a text, so that it affects nothing that is written later. Returns the sequence that
    /// restores the default style, if one is needed.
    pub fn finish(&mut self) -> &'static str {
        self.abandon_sequence();
        if std::mem::take(&mut self.allowed.is_styled) { "\x1b[0m" } else { "" }
    }

    fn abandon_sequence(&mut self) {
        (self.parser, self.consumed) = (Parser::default(), 0);
    }
}

impl Perform for AllowedOutput {
    fn print(&mut self, character: char) {
        if !character.is_control() {
            self.text.push(character);
        }
    }

    fn execute(&mut self, byte: u8) {
        if matches!(byte, b'\n' | b'\r' | b'\t') {
            self.text.push(char::from(byte));
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], ignore: bool, action: u8) {
        self.has_dispatched = true;
        if action != b'm' || ignore || !intermediates.is_empty() {
            return;
        }
        let styles = allowed_styles(params);
        if let Some(last) = styles.last() {
            self.is_styled = last != "0";
            self.text.push_str(&format!("\x1b[{}m", styles.join(";")));
        }
    }
}

/// The parameters of an SGR sequence that select colours or emphasis. Those that conceal text, blink
/// or switch the character set are left out.
fn allowed_styles(params: &Params) -> Vec<String> {
    let mut styles = Vec::new();
    let mut params = params.iter();
    while let Some(param) = params.next() {
        match param {
            // An indexed or RGB colour, whose arguments are the next parameters.
            [layer @ (38 | 48)] => {
                let (mode, count) = match params.next() {
                    Some([5]) => (5, 1),
                    Some([2]) => (2, 3),
                    _ => break,
                };
                let values: Vec<u16> = params.by_ref().take(count).flatten().copied().collect();
                if values.len() != count {
                    break;
                }
                styles.push(format!("{layer};{mode};{}", joined(&values, ";")));
            }
            [38 | 48, ..] | [0..=4 | 7 | 9 | 21..=49 | 90..=97 | 100..=107] => {
                styles.push(joined(param, ":"));
            }
            // The colour of underlines, whose arguments must not be taken for styles.
            [58] => break,
            _ => {}
        }
    }
    styles
}

fn joined(numbers: &[u16], separator: &str) -> String {
    numbers.iter().map(u16::to_string).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;

    /// Checks the result for every size of chunks.
    #[track_caller]
    fn assert_shown(input: &[u8], expected: &str) {
        for size in 1..=input.len() {
            let mut filter = EscapeFilter::default();
            let shown: String = input.chunks(size).map(|chunk| filter.filter(chunk)).collect();
            assert_eq!(shown, expected, "{} in chunks of {size}", input.escape_ascii());
        }
    }

    #[test]
    fn text_and_colours_pass() {
        for text in [
            "a\tb\rc\n",
            "Û ü 漢字 🦀",
            "\x1b[1;31mred\x1b[0m",
            "\x1b[38;5;8mgrey\x1b[48;2;8;11;5mrgb\x1b[38:5:8m",
        ] {
            assert_shown(text.as_bytes(), text);
        }
    }

    #[test]
    fn all_other_controls_are_removed() {
        let controls: [&[u8]; 16] = [
            b"\x1b]0;title\x07",
            b"\x1b]52;c;aGk=\x1b\\",
            b"\x1bP$qm\x1b\\",
            b"\x1b_apc\x1b\\",
            b"\x1b[2J",
            b"\x1b[6n",
            b"\x1b[?1049h",
            b"\x1b[>4;2m",
            b"\x1b[8m",
            b"\x1b[11m",
            b"\x1bc",
            b"\x1b(0",
            b"\x00\x05\x07\x08\x0b\x0c\x0e\x7f",
            b"\x9b",
            "\u{9b}".as_bytes(),
            "\u{90}\u{9d}\u{85}".as_bytes(),
        ];
        for control in controls {
            assert_shown(&[b"a", control, b"b"].concat(), "ab");
        }
        assert_shown(b"\x1b[1;8;32m", "\x1b[1;32m");
    }

    #[test]
    fn an_unterminated_sequence_hides_little() {
        assert_shown(b"a\x1b]0;title\nb", "a\nb");
        let mut filter = EscapeFilter::default();
        let shown = filter.filter(&[b"\x1b]".as_slice(), &[b'x'; 3 * MAX_SEQUENCE]].concat());
        assert!(shown.len() >= 2 * MAX_SEQUENCE);
    }

    #[test]
    fn a_finished_text_affects_nothing_after_it() {
        let mut filter = EscapeFilter::default();
        filter.filter(b"\x1b[30;40m\x1b]");
        assert_eq!(filter.finish(), "\x1b[0m");
        assert_eq!(filter.filter(b"\x1b[31mnext\x1b[0m"), "\x1b[31mnext\x1b[0m");
        assert_eq!(filter.finish(), "");
    }

    #[test]
    fn random_bytes_yield_no_control_but_colours() {
        let alphabet = b"\x1b\x1b\x1b[[[]P\\;:038mmJ?\x07\x18\n\r\x9b\x9c\xc2\xe2\x80a";
        let mut random = StdRng::seed_from_u64(1);
        let input: Vec<u8> = (0..200_000).map(|_| *alphabet.choose(&mut random).unwrap()).collect();
        let shown = EscapeFilter::default().filter(&input);
        assert!(!shown.contains(|c: char| c.is_control() && !"\x1b\n\r\t".contains(c)));
        assert!(shown.contains('\x1b'), "the input should have had a colour");
        for sequence in shown.split('\x1b').skip(1) {
            let rest = sequence.strip_prefix('[').expect("only CSI should pass");
            let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit() || ";:".contains(c));
            assert!(rest.starts_with('m'), "{sequence:?}");
        }
    }
}
