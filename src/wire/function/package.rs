//! The package format: a WebAssembly module with custom sections that carry its layers and its
//! default settings. A package is itself a valid module, and a module is a package without layers.
//!
//! | Custom section | Content |
//! |---|---|
//! | `faasm.layer.NAME` | An uncompressed tar archive, which calls see at `/opt/NAME` |
//! | `faasm.defaults` | [`PackageDefaults`] as JSON |
//! | `faasm.stored-layer.NAME` | The hash of a layer that the cluster already has |
//! | `faasm.stored-module` | The hash of the module, whose own sections are then omitted |
//!
//! A package with either of the last two is *thin*. It exists only as the body of an upload.

use std::ops::Range;

use bytes::Bytes;
use faasm_types::id::{BlobHash, Name};
use wasm_encoder::{CustomSection, Section};
use wasmparser::BinaryReader;

/// Maximum size of a package, in bytes. Each part must fit in a blob.
pub const MAX_PACKAGE: usize = 256 << 20;
/// Maximum number of layers. Their names and hashes are part of a Raft log entry.
pub const MAX_LAYERS: usize = 8;
/// Maximum size of the defaults, in bytes, which bounds the text that an error can quote.
const MAX_DEFAULTS: usize = 4 << 10;

/// The magic number and the version of a core module.
const HEADER: &[u8] = b"\0asm\x01\0\0\0";
const CUSTOM_SECTION_ID: u8 = 0;
const LAYER_PREFIX: &str = "faasm.layer.";
const STORED_LAYER_PREFIX: &str = "faasm.stored-layer.";
const STORED_MODULE: &str = "faasm.stored-module";
const DEFAULTS: &str = "faasm.defaults";

/// Why a file is not a valid package. Each message is a predicate, to which the caller prefixes the
/// subject, such as the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPackage {
    #[error(
        "is larger than {}MiB, the limit for a module with its layers; upload data separately with \
         `faasm files put`",
        MAX_PACKAGE >> 20
    )]
    TooLarge,
    #[error("has more than {MAX_LAYERS} layers")]
    TooManyLayers,
    #[error(
        "has a layer with the invalid name {0:?}; use 1 to 64 characters from a-z A-Z 0-9 _ - . \
         with no leading dot"
    )]
    LayerName(String),
    #[error("has two layers named {0}")]
    DuplicateLayer(String),
    #[error("has two {0} sections")]
    DuplicateSection(&'static str),
    #[error("has an invalid {DEFAULTS} section: {0}")]
    Defaults(String),
    #[error("names {0:?} as its working_directory_layer, but has no such layer")]
    UnknownLayer(String),
    #[error("refers to a stored module or layer by a hash that is not 32 bytes long")]
    Hash,
    #[error("both contains a module and refers to a stored one")]
    TwoModules,
}

/// The settings that a package suggests. Those of an upload take precedence.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PackageDefaults {
    /// Whether to take a snapshot at upload.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub snapshot: bool,
    /// Whether stdout becomes the output of a call. It does not apply to an endpoint.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdout_is_output: bool,
    /// The layer in which a name that is missing from the working directory is looked up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_directory_layer: Option<String>,
}

/// The module of a package, or the archive of a layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PackagePart {
    Inline(Bytes),
    /// Omitted, because one of the user's functions already has it.
    Stored(BlobHash),
}

impl PackagePart {
    /// The name of the part's blob. Hashes all of an inline part.
    pub fn hash(&self) -> BlobHash {
        match self {
            Self::Inline(bytes) => BlobHash::of(bytes),
            Self::Stored(hash) => *hash,
        }
    }

    fn stored(hash: &[u8]) -> Result<Self, InvalidPackage> {
        hash.try_into().map(|hash| Self::Stored(BlobHash(hash))).map_err(|_| InvalidPackage::Hash)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackageLayer {
    pub name: String,
    pub archive: PackagePart,
}

/// A package, split into its parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    /// The module exactly as it was before the package's sections were added.
    pub module: PackagePart,
    pub layers: Vec<PackageLayer>,
    pub defaults: PackageDefaults,
}

impl Package {
    /// Splits a package, without copying if the package's sections come last. The parts are not
    /// validated: a file whose sections cannot be read is returned as the module, so that
    /// [`check_program`](crate::function::module::check_program) can say what it is.
    pub fn parse(bytes: &Bytes) -> Result<Self, InvalidPackage> {
        if bytes.len() > MAX_PACKAGE {
            return Err(InvalidPackage::TooLarge);
        }
        let module = PackagePart::Inline(bytes.clone());
        let mut package = Self { module, layers: Vec::new(), defaults: PackageDefaults::default() };
        if !bytes.starts_with(HEADER) {
            return Ok(package);
        }
        let (mut stored_module, mut defaults) = (None, None);
        // The runs of sections that belong to the module, and the start of the current run.
        let (mut runs, mut run_start) = (Vec::new(), 0);
        let mut reader = BinaryReader::new(&bytes[HEADER.len()..], HEADER.len());
        while !reader.eof() {
            let start = reader.original_position();
            let Ok((name, content)) = read_section(&mut reader) else {
                return Ok(Self { layers: Vec::new(), ..package });
            };
            if let Some(name) = name.strip_prefix(LAYER_PREFIX) {
                package.add_layer(name, PackagePart::Inline(bytes.slice_ref(content)))?;
            } else if let Some(name) = name.strip_prefix(STORED_LAYER_PREFIX) {
                package.add_layer(name, PackagePart::stored(content)?)?;
            } else if name == STORED_MODULE {
                set_once(&mut stored_module, PackagePart::stored(content)?, STORED_MODULE)?;
            } else if name == DEFAULTS {
                set_once(&mut defaults, parse_defaults(content)?, DEFAULTS)?;
            } else {
                continue;
            }
            runs.push(run_start..start);
            run_start = reader.original_position();
        }
        runs.push(run_start..bytes.len());
        runs.retain(|run| !run.is_empty());
        let module = concatenate(bytes, &runs);
        package.module = match stored_module {
            Some(_) if module.len() > HEADER.len() => return Err(InvalidPackage::TwoModules),
            Some(stored) => stored,
            None => PackagePart::Inline(module),
        };
        package.defaults = defaults.unwrap_or_default();
        match &package.defaults.working_directory_layer {
            Some(name) if !package.has_layer(name) => {
                Err(InvalidPackage::UnknownLayer(name.clone()))
            }
            _ => Ok(package),
        }
    }

    /// The inverse of [`parse`](Self::parse).
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = match &self.module {
            PackagePart::Inline(module) => module.to_vec(),
            PackagePart::Stored(_) => HEADER.to_vec(),
        };
        let mut append = |name: &str, data: &[u8]| {
            CustomSection { name: name.into(), data: data.into() }.append_to(&mut bytes);
        };
        if let PackagePart::Stored(hash) = &self.module {
            append(STORED_MODULE, &hash.0);
        }
        for PackageLayer { name, archive } in &self.layers {
            match archive {
                PackagePart::Inline(archive) => append(&format!("{LAYER_PREFIX}{name}"), archive),
                PackagePart::Stored(hash) => {
                    append(&format!("{STORED_LAYER_PREFIX}{name}"), &hash.0);
                }
            }
        }
        if self.defaults != PackageDefaults::default() {
            let json = serde_json::to_vec(&self.defaults).expect("the defaults are plain data");
            append(DEFAULTS, &json);
        }
        bytes
    }

    /// Replaces each part for which `is_stored` holds by its hash.
    pub fn thin(mut self, is_stored: impl Fn(&BlobHash) -> bool) -> Self {
        let archives = self.layers.iter_mut().map(|layer| &mut layer.archive);
        for part in archives.chain([&mut self.module]) {
            let hash = part.hash();
            if is_stored(&hash) {
                *part = PackagePart::Stored(hash);
            }
        }
        self
    }

    fn has_layer(&self, name: &str) -> bool {
        self.layers.iter().any(|layer| layer.name == name)
    }

    fn add_layer(&mut self, name: &str, archive: PackagePart) -> Result<(), InvalidPackage> {
        if Name::new(name).is_err() {
            return Err(InvalidPackage::LayerName(name.chars().take(100).collect()));
        }
        if self.has_layer(name) {
            return Err(InvalidPackage::DuplicateLayer(name.to_owned()));
        }
        if self.layers.len() == MAX_LAYERS {
            return Err(InvalidPackage::TooManyLayers);
        }
        self.layers.push(PackageLayer { name: name.to_owned(), archive });
        Ok(())
    }
}

/// Reads a section's name, which is empty unless it is a custom section, and its content.
fn read_section<'a>(reader: &mut BinaryReader<'a>) -> wasmparser::Result<(&'a str, &'a [u8])> {
    let id = reader.read_u8()?;
    let mut section = reader.read_reader()?;
    let name = if id == CUSTOM_SECTION_ID { section.read_unlimited_string()? } else { "" };
    Ok((name, section.read_bytes(section.bytes_remaining())?))
}

fn set_once<T>(slot: &mut Option<T>, value: T, name: &'static str) -> Result<(), InvalidPackage> {
    slot.replace(value).map_or(Ok(()), |_| Err(InvalidPackage::DuplicateSection(name)))
}

fn parse_defaults(json: &[u8]) -> Result<PackageDefaults, InvalidPackage> {
    if json.len() > MAX_DEFAULTS {
        return Err(InvalidPackage::Defaults(format!("it is larger than {MAX_DEFAULTS} bytes")));
    }
    serde_json::from_slice(json).map_err(|error| InvalidPackage::Defaults(error.to_string()))
}

fn concatenate(bytes: &Bytes, runs: &[Range<usize>]) -> Bytes {
    match runs {
        [run] => bytes.slice(run.clone()),
        _ => runs.iter().map(|run| &bytes[run.clone()]).collect::<Vec<_>>().concat().into(),
    }
}

#[cfg(test)]
#[path = "package_tests.rs"]
mod tests;
