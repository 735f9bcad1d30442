//! Takes objects out of the linker's inputs, and puts others in their place.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use super::super::args::Request;
use super::super::error::{CcError, CcResult};
use super::super::process::{read_file, write_file};
use super::symbols::ObjectSymbols;
use super::{InputObject, LinkerInput, LinkerInputs, ObjectFile, archive};

/// An object in a file of its own.
#[derive(Clone)]
pub struct LooseObject {
    pub path: PathBuf,
    /// The index of the input that it precedes.
    pub position: usize,
    pub is_lazy: bool,
}

impl LinkerInputs {
    /// Links the archive members that initialize common symbols. The linker would not, because it
    /// takes a common symbol for a definition.
    pub fn extract_initializers(&mut self, request: &Request, directory: &Path) -> CcResult<()> {
        if !self.any(|object| !object.common_symbols.is_empty()) {
            return Ok(());
        }
        let (initializers, mut extracted) = (self.resolve(request).initializers, Vec::new());
        for (index, (position, file, object)) in self.objects().enumerate() {
            if initializers.contains(&index) {
                let path = file.extract(object, &directory.join(index.to_string()))?;
                extracted.push(LooseObject { path, position, is_lazy: false });
            }
        }
        self.insert(&extracted)
    }

    /// Replaces all LLVM bitcode with the objects that `compile` returns. Among its arguments, the
    /// archive members that no object needs are lazy.
    pub fn replace_bitcode(
        &mut self,
        request: &Request,
        directory: &Path,
        compile: impl FnOnce(Vec<(LooseObject, &ObjectSymbols)>) -> CcResult<Vec<LooseObject>>,
    ) -> CcResult<()> {
        let included: HashSet<usize> = self.resolve(request).included_indices;
        let mut bitcode = Vec::new();
        for (index, (position, file, object)) in self.objects().enumerate() {
            if object.symbols.is_bitcode {
                let path = file.extract(object, &directory.join(format!("member-{index}")))?;
                let is_lazy = !included.contains(&index);
                bitcode.push((LooseObject { path, position, is_lazy }, &object.symbols));
            }
        }
        let compiled = compile(bitcode)?;
        self.insert(&compiled)?;
        for (index, input) in std::mem::take(&mut self.0).into_iter().enumerate() {
            self.0.extend(match input {
                LinkerInput::Objects(file) => file
                    .without_bitcode(&directory.join(format!("archive-{index}")))?
                    .map(LinkerInput::Objects),
                other => Some(other),
            });
        }
        Ok(())
    }

    fn insert(&mut self, objects: &[LooseObject]) -> CcResult<()> {
        let mut inputs: BTreeMap<usize, Vec<LinkerInput>> = BTreeMap::new();
        for LooseObject { path, position, is_lazy } in objects {
            let file = ObjectFile::parse(path, read_file(path)?, *is_lazy)?;
            inputs.entry(*position).or_default().push(LinkerInput::Objects(file));
        }
        for (position, inputs) in inputs.into_iter().rev() {
            self.0.splice(position..position, inputs);
        }
        Ok(())
    }
}

impl ObjectFile {
    /// Returns the path of a file that has only this object.
    fn extract(&self, object: &InputObject, directory: &Path) -> CcResult<PathBuf> {
        if !archive::is_archive(&self.bytes) {
            return Ok(self.path.clone());
        }
        write_copy(Path::new(&object.name), &self.bytes[object.range.clone()], directory)
    }

    fn without_bitcode(self, directory: &Path) -> CcResult<Option<Self>> {
        let kept: Vec<_> = self.objects.iter().filter(|it| !it.symbols.is_bitcode).collect();
        if kept.len() == self.objects.len() {
            return Ok(Some(self));
        }
        if kept.is_empty() {
            return Ok(None);
        }
        let bytes =
            archive::write(kept.iter().map(|it| (&*it.name, &self.bytes[it.range.clone()])));
        Self::parse(&write_copy(&self.path, &bytes, directory)?, bytes, self.is_lazy).map(Some)
    }
}

/// The copy has the name of the original, for the sake of the linker's messages.
fn write_copy(original: &Path, bytes: &[u8], directory: &Path) -> CcResult<PathBuf> {
    std::fs::create_dir_all(directory).map_err(CcError::file(directory))?;
    let path = directory.join(original.file_name().expect("an input should have a file name"));
    write_file(&path, bytes)?;
    Ok(path)
}
