//! The description of a program or library: a list of NUL-terminated entries, each of which starts
//! with a tag.

use super::options::{DynamicOptions, SymbolicBinding};
use crate::objects::SharedLibrary;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum DescriptionTag {
    Soname = b'S',
    Runpath = b'R',
    Rpath = b'P',
    Needed = b'N',
    NeededFile = b'F',
    Symbolic = b'B',
    SymbolicFunctions = b'C',
    NoDelete = b'D',
    BindNow = b'I',
    // The attributes of symbols come last, sorted by name.
    Local = b'l',
    Weak = b'w',
    Unique = b'u',
}

#[derive(Debug, Default)]
pub struct DynamicDescription {
    pub bytes: Vec<u8>,
}

impl DynamicDescription {
    pub fn new(options: &DynamicOptions) -> Self {
        let mut description = Self::default();
        if let Some(soname) = &options.soname {
            description.add(DescriptionTag::Soname, soname);
        }
        if !options.run_paths.is_empty() {
            let tag =
                if options.uses_rpath { DescriptionTag::Rpath } else { DescriptionTag::Runpath };
            description.add(tag, &options.run_paths.join(":"));
        }
        let flags = [
            (DescriptionTag::Symbolic, options.symbolic == SymbolicBinding::All),
            (DescriptionTag::SymbolicFunctions, options.symbolic == SymbolicBinding::Functions),
            (DescriptionTag::NoDelete, options.nodelete),
            (DescriptionTag::BindNow, options.bind_now),
        ];
        for (tag, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
            description.add(tag, "");
        }
        description
    }

    pub fn add(&mut self, tag: DescriptionTag, text: &str) {
        self.bytes.push(tag as u8);
        self.bytes.extend(text.bytes().chain([0]));
    }

    /// Adds a dependency under the name that an ELF linker records. Its file name is a fallback,
    /// for users who upload only the file that they linked against.
    pub fn add_needed(&mut self, library: &SharedLibrary, soname: Option<&str>) {
        let path = library.path.to_string_lossy();
        let file = path.rsplit_once('/').map_or(&*path, |(_, file)| file);
        let name = soname.unwrap_or(if library.by_path { &*path } else { file });
        self.add(DescriptionTag::Needed, name);
        if name != file {
            self.add(DescriptionTag::NeededFile, file);
        }
    }

    /// Returns the text of each entry with this tag.
    pub fn entries(&self, tag: DescriptionTag) -> impl Iterator<Item = &str> {
        let entries = self.bytes.split(|byte| *byte == 0);
        entries.filter_map(move |it| std::str::from_utf8(it.strip_prefix(&[tag as u8])?).ok())
    }
}
