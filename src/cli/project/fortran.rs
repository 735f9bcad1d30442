//! Finds the modules that Fortran sources define and use. A source must be compiled after those
//! that define its modules.
//!
//! Preprocessor conditions are not evaluated, and included files are not read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::cli::exit::{CliResult, file_error};

/// The extensions of sources, which may also be in upper case.
const FIXED_FORM: [&str; 4] = ["f", "for", "ftn", "f77"];
const FREE_FORM: [&str; 5] = ["f90", "f95", "f03", "f08", "f18"];

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|it| extensions.iter().any(|known| it.eq_ignore_ascii_case(known)))
}

pub fn is_source(path: &Path) -> bool {
    has_extension(path, &FIXED_FORM) || has_extension(path, &FREE_FORM)
}

/// The modules of one source, in lower case. A submodule is named `ANCESTOR:NAME`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProgramUnits {
    defined: BTreeSet<String>,
    used: BTreeSet<String>,
    /// Whether the source includes `mpif.h` or initializes MPI.
    has_mpi_statement: bool,
}

impl ProgramUnits {
    pub fn scan(path: &Path, text: &str) -> Self {
        let mut units = Self::default();
        for line in join_lines(text, has_extension(path, &FIXED_FORM)) {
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

/// Orders the sources, which are relative to `root`, so that modules are defined before their use.
pub fn compilation_order<'a>(root: &Path, sources: &'a [PathBuf]) -> CliResult<Vec<&'a PathBuf>> {
    let mut units = Vec::new();
    for source in sources {
        let path = root.join(source);
        units.push(if is_source(source) {
            let bytes = std::fs::read(&path).map_err(file_error(&path))?;
            ProgramUnits::scan(source, &String::from_utf8_lossy(&bytes))
        } else {
            ProgramUnits::default()
        });
    }
    Ok(topological_order(&units).into_iter().map(|index| &sources[index]).collect())
}

/// A depth-first search that keeps the given order where it can. A cycle may be due to
/// preprocessor conditions, so it is left to the compiler to report.
fn topological_order(units: &[ProgramUnits]) -> Vec<usize> {
    let mut definitions = BTreeMap::new();
    for (index, unit) in units.iter().enumerate() {
        definitions.extend(unit.defined.iter().map(|name| (name, index)));
    }
    let mut visited = vec![false; units.len()];
    let mut order = Vec::new();
    // Each source is pushed again, as expanded, below the sources that it needs.
    let mut stack: Vec<_> = (0..units.len()).rev().map(|index| (index, false)).collect();
    while let Some((index, is_expanded)) = stack.pop() {
        if is_expanded {
            order.push(index);
        } else if !std::mem::replace(&mut visited[index], true) {
            stack.push((index, true));
            let needed = units[index].used.iter().filter_map(|name| definitions.get(name));
            stack.extend(needed.map(|needed| (*needed, false)));
        }
    }
    order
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

    #[test]
    fn sources_follow_the_modules_that_they_need() {
        let sources =
            ["use b", "submodule (b:s) t", "submodule (b) s", "module b\nuse c", "module c", ""];
        assert_eq!(topological_order(&sources.map(free)), [4, 3, 0, 2, 1, 5]);
    }

    #[test]
    fn a_cycle_keeps_all_sources() {
        let sources = ["module a\nuse b", "module b\nuse a"];
        assert_eq!(topological_order(&sources.map(free)), [1, 0]);
    }
}
