//! The options of ELF linkers that affect dynamic linking. All others are ignored.

use std::path::Path;

use anyhow::Result;

use super::read_file;
use super::version_script::VersionScript;

/// Which of a library's references always bind to its own definitions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum SymbolicBinding {
    #[default]
    None,
    Functions,
    All,
}

#[derive(Debug, Default)]
pub struct DynamicOptions {
    pub soname: Option<String>,
    pub run_paths: Vec<String>,
    /// Whether the paths are a `DT_RPATH` instead of a `DT_RUNPATH`.
    pub uses_rpath: bool,
    pub symbolic: SymbolicBinding,
    pub nodelete: bool,
    pub bind_now: bool,
    pub export_dynamic: bool,
    /// The symbols that a program exports without `export_dynamic`.
    pub dynamic_list: VersionScript,
    pub version_script: VersionScript,
    /// The archives whose symbols are not exported.
    excluded_archives: Vec<String>,
}

const WITH_VALUE: [&str; 10] = [
    "soname",
    "h",
    "rpath",
    "R",
    "rpath-link",
    "z",
    "version-script",
    "dynamic-list",
    "export-dynamic-symbol",
    "exclude-libs",
];

impl DynamicOptions {
    /// Fails if a script cannot be read.
    pub fn parse(words: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut words = words.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let word = word.trim_start_matches('-');
            let (name, value) = match word.split_once('=') {
                _ if WITH_VALUE.contains(&word) => (word, words.next().unwrap_or("")),
                _ if word.starts_with(['R', 'z']) => word.split_at(1),
                Some(parts) => parts,
                None => (word, ""),
            };
            options.set(name, value)?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let script = || -> Result<String> {
            Ok(String::from_utf8_lossy(&read_file(Path::new(value))?).into_owned())
        };
        match (name, value) {
            ("soname" | "h", _) => self.soname = Some(value.to_owned()),
            ("rpath" | "R", _) => self.run_paths.push(value.to_owned()),
            ("disable-new-dtags", _) => self.uses_rpath = true,
            ("enable-new-dtags", _) => self.uses_rpath = false,
            ("Bsymbolic", _) => self.symbolic = SymbolicBinding::All,
            ("Bsymbolic-functions", _) => self.symbolic = SymbolicBinding::Functions,
            ("z", "nodelete") => self.nodelete = true,
            ("z", "now" | "lazy") => self.bind_now = value == "now",
            ("E" | "export-dynamic", _) => self.export_dynamic = true,
            ("export-dynamic-symbol", _) => self.dynamic_list.add_global(value),
            ("dynamic-list", _) => self.dynamic_list.add(&script()?),
            ("version-script", _) => self.version_script.add(&script()?),
            ("exclude-libs", _) => {
                self.excluded_archives.extend(value.split([',', ':']).map(str::to_owned));
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether `--exclude-libs` names this archive.
    pub fn excludes(&self, archive: &Path) -> bool {
        self.excluded_archives.iter().any(|name| name == "ALL" || archive.ends_with(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_be_attached_or_follow() {
        let words = "-soname=libx.so.1 -rpath $ORIGIN --rpath=/a -R/b -rpath-link /c -z nodelete \
                     -znow --hash-style=gnu";
        let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
        let options = DynamicOptions::parse(&words).unwrap();
        assert_eq!(options.soname.as_deref(), Some("libx.so.1"));
        assert_eq!(options.run_paths, ["$ORIGIN", "/a", "/b"]);
        assert!(options.nodelete && options.bind_now && !options.export_dynamic);
    }
}
