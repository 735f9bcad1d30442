//! Orders Fortran sources. A source must be compiled after those that define its modules.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use faasm_cc::{ProgramUnits, is_fortran_source};

use crate::exit::{CliResult, file_error};

/// Orders the sources, which are relative to `root`, so that modules are defined before their use.
pub fn compilation_order<'a>(root: &Path, sources: &'a [PathBuf]) -> CliResult<Vec<&'a PathBuf>> {
    let mut units = Vec::new();
    for source in sources {
        let path = root.join(source);
        units.push(if is_fortran_source(source) {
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
