//! Finds the modules that a Fortran source defines and uses.
//!
//! Preprocessor conditions are not evaluated, and included files are not read.

use std::collections::BTreeSet;
use std::path::Path;

use super::options::has_fixed_form_suffix;

/// The modules of one source, in lower case. A submodule is named `ANCESTOR:NAME`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProgramUnits {
    pub defined: BTreeSet<String>,
    pub used: BTreeSet<String>,
    /// Whether the source includes `mpif.h` or initializes MPI.
    has_mpi_statement: bool,
}

impl ProgramUnits {
    /// Scans a source in the form that its suffix implies.
    pub fn scan(path: &Path, text: &str) -> Self {
        Self::scan_form(text, has_fixed_form_suffix(path))
    }

    pub fn scan_form(text: &str, is_fixed_form: bool) -> Self {
        let mut units = Self::default();
        for line in join_lines(text, is_fixed_form) {
            for statement in line.split(';') {
                let words = statement.split(|c: char| !c.is_alphanumeric() && c != '_');
                let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
                // Keywords are not reserved, so `use = n` is an assignment.
                let keyword = statement.trim_start().split('=').next().map(str::trim_end);
                if !matches!(keyword, Some("use" | "module")) {
                    units.add_statement(&words);
                }
            }
        }
        units
    }

    fn add_statement(&mut self, words: &[&str]) {
        match *words {
            ["use", "intrinsic", ..] => {}
            ["use", "non_intrinsic", name, ..] | ["use", name, ..] => {
                self.used.insert(name.to_owned());
            }
            ["module", name] => {
                self.defined.insert(name.to_owned());
            }
            ["submodule", ancestor, name] => {
                self.used.insert(ancestor.to_owned());
                self.defined.insert(format!("{ancestor}:{name}"));
            }
            ["submodule", ancestor, parent, name] => {
                self.used.insert(format!("{ancestor}:{parent}"));
                self.defined.insert(format!("{ancestor}:{name}"));
            }
            ["include", "mpif", "h"] | ["call", "mpi_init" | "mpi_init_thread", ..] => {
                self.has_mpi_statement = true;
            }
            _ => {}
        }
    }

    pub fn uses_mpi(&self) -> bool {
        self.has_mpi_statement || self.used.contains("mpi") || self.used.contains("mpi_f08")
    }
}

/// Returns the lines in lower case and without comments, with continuation lines joined. A `!` in a
/// string also ends a line, which does not affect the statements of interest.
fn join_lines(text: &str, is_fixed_form: bool) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut is_continued = false;
    for line in text.trim_start_matches('\u{feff}').to_ascii_lowercase().lines() {
        let mut code = line.split_once('!').map_or(line, |(code, _)| code).trim_end();
        if is_fixed_form && !code.starts_with('#') {
            if code.starts_with(['c', 'd', '*']) {
                continue;
            }
            // Columns after 72 may hold sequence numbers, and column 6 marks a continuation.
            code = code.get(..72).unwrap_or(code);
            let marked = code.strip_prefix("     ").filter(|it| !it.starts_with([' ', '0', '\t']));
            is_continued = marked.is_some();
            code = marked.and_then(|marked| marked.get(1..)).unwrap_or(code);
        }
        if code.is_empty() {
            continue;
        }
        let code = code.trim_start().strip_prefix('&').unwrap_or(code);
        let statement = code.strip_suffix('&').unwrap_or(code);
        match lines.last_mut() {
            Some(last) if is_continued => last.push_str(statement),
            _ => lines.push(statement.to_owned()),
        }
        is_continued = code.ends_with('&');
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free(text: &str) -> ProgramUnits {
        ProgramUnits::scan(Path::new("a.F90"), text)
    }

    #[test]
    fn modules_are_found_in_every_spelling() {
        let units = free(
            "\u{feff}MODULE Grid ! use comment\r\n use a; use :: b, only: x => y\n\
             use, non_intrinsic :: c\n use, intrinsic :: iso_c_binding\n use &\n! note\n & d\n\
             use = e\n module procedure f\n end module grid",
        );
        assert_eq!(Vec::from_iter(units.defined), ["grid"]);
        assert_eq!(Vec::from_iter(units.used), ["a", "b", "c", "d"]);
    }

    #[test]
    fn fixed_form_has_comments_and_continuations_in_columns() {
        let text = "C     use a\n      USE\n     1 B\n      INCLUDE 'mpif.h'\n";
        let units = ProgramUnits::scan(Path::new("a.f"), text);
        assert!(units.uses_mpi());
        assert_eq!(Vec::from_iter(units.used), ["b"]);
    }

    #[test]
    fn mpi_is_recognized_in_all_three_interfaces() {
        for text in ["use mpi", "USE MPI_F08, only: MPI_Init", "#include \"mpif.h\""] {
            assert!(free(text).uses_mpi(), "{text}");
        }
        assert!(!free("! use mpi\nuse mpi_tools").uses_mpi());
    }
}
