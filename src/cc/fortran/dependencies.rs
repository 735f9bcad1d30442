//! Writes rules for make, which flang cannot do. As with gfortran, the object and the modules that
//! a source defines depend on the source, on the files that it includes and on the modules it uses.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::units::ProgramUnits;

pub struct DependencyRule<'a> {
    pub target: String,
    pub source: &'a Path,
    pub module_directory: &'a Path,
    /// The directories in which the user's modules are searched.
    pub search_path: &'a [PathBuf],
}

impl DependencyRule<'_> {
    /// Formats the rule, given the output of `flang -E`.
    pub fn format(&self, preprocessed: &str) -> String {
        let markers = preprocessed.lines().filter_map(|line| line.strip_prefix("#line \""));
        let included = markers.filter_map(|marker| marker.rsplit_once('"'));
        let mut files: BTreeSet<_> = included.map(|(path, _)| PathBuf::from(path)).collect();
        // The preprocessor's output is valid in both forms. A submodule depends on its ancestor.
        let units = ProgramUnits::scan_form(preprocessed, false);
        let module_file = |name: &String| format!("{}.mod", name.split(':').next().unwrap_or(name));
        let defined = units.defined.iter().filter(|name| !name.contains(':'));
        let defined: BTreeSet<_> = defined.map(module_file).collect();
        let used: Vec<_> = units.used.iter().map(module_file).collect();
        self.add_headers(self.source, &mut BTreeSet::new(), &mut files);
        let find = |name: &String| self.find(name);
        files.extend(used.iter().filter(|name| !defined.contains(*name)).filter_map(find));
        let source = escape(self.source);
        let files: BTreeSet<_> = files.iter().map(|path| escape(path)).collect();
        let files = files.into_iter().filter(|path| *path != source);
        let modules = defined.iter().map(|name| escape(&self.module_directory.join(name)));
        let targets: Vec<_> = modules.chain([self.target.clone()]).collect();
        let prerequisites: Vec<_> = std::iter::once(source.clone()).chain(files).collect();
        format!("{}: {}\n", targets.join(" "), prerequisites.join(" "))
    }

    fn find(&self, name: &str) -> Option<PathBuf> {
        self.search_path.iter().map(|directory| directory.join(name)).find(|path| path.exists())
    }

    /// Adds the files that `#include` names. One that has only macros leaves no trace in flang's
    /// output. A file that cannot be read is not in use, or preprocessing would have failed.
    fn add_headers(&self, path: &Path, seen: &mut BTreeSet<String>, files: &mut BTreeSet<PathBuf>) {
        let Ok(text) = std::fs::read(path) else { return };
        for line in String::from_utf8_lossy(&text).lines() {
            if let Some(directive) = line.trim_start().strip_prefix('#')
                && directive.trim_start().starts_with("include")
                && let Some(name) = directive.split(['"', '<', '>']).nth(1)
                && seen.insert(name.to_owned())
                && let Some(header) = self.find(name)
            {
                self.add_headers(&header, seen, files);
                files.insert(header);
            }
        }
    }
}

pub fn escape(path: &Path) -> String {
    let path = path.strip_prefix(".").unwrap_or(path).to_string_lossy();
    path.replace(' ', "\\ ").replace('#', "\\#").replace('$', "$$")
}
