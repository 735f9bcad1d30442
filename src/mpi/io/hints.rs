//! The info hints of a file: the standard's reserved keys, ROMIO's keys and `implicit_sync`.
//! Unknown keys and invalid values are ignored, as the standard requires.

use crate::hints::InfoHints;
use crate::image::persist;

/// The permissions of a new file, which are those that the usual umask leaves.
const DEFAULT_PERMISSIONS: u32 = 0o644;

#[derive(Clone, Copy)]
enum HintSyntax {
    Boolean,
    /// `enable`, `disable` or `automatic`.
    Switch,
    Positive,
    Octal,
    Text,
}

use HintSyntax::{Boolean, Octal, Positive, Switch, Text};

/// Each key with its syntax and its default. Programs read ROMIO's keys back, so they have ROMIO's
/// defaults, including those that have no effect here.
const KNOWN: &[(&str, HintSyntax, Option<&str>)] = &[
    ("collective_buffering", Boolean, Some("true")),
    ("cb_buffer_size", Positive, Some("16777216")),
    ("cb_nodes", Positive, None),
    ("romio_cb_read", Switch, Some("automatic")),
    ("romio_cb_write", Switch, Some("automatic")),
    ("implicit_sync", Boolean, Some("true")),
    ("file_perm", Octal, None),
    ("access_style", Text, None),
    ("cb_block_size", Positive, None),
    ("cb_config_list", Text, Some("*:1")),
    ("ind_rd_buffer_size", Positive, Some("4194304")),
    ("ind_wr_buffer_size", Positive, Some("524288")),
    ("romio_ds_read", Switch, Some("automatic")),
    ("romio_ds_write", Switch, Some("automatic")),
    ("romio_no_indep_rw", Boolean, Some("false")),
    ("striping_factor", Positive, None),
    ("striping_unit", Positive, None),
    ("mpi_assert_memory_alloc_kinds", Text, None),
];

impl HintSyntax {
    fn accepts(self, value: &str) -> bool {
        match self {
            Boolean => ["true", "false"].contains(&value),
            Switch => ["enable", "disable", "automatic"].contains(&value),
            Positive => value.parse::<u64>().is_ok_and(|number| number > 0),
            Octal => u32::from_str_radix(value, 8).is_ok_and(|mode| mode <= 0o7777),
            Text => true,
        }
    }
}

/// The hints that affect one collective access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BufferingHints {
    /// `None` leaves the decision to the access pattern.
    pub is_enabled: Option<bool>,
    pub buffer_size: u64,
    pub aggregators: u64,
}

/// The hints in use. All values are valid.
#[derive(Debug, Clone)]
pub struct FileHints {
    values: InfoHints,
    /// The number of nodes on which the file is open.
    nodes: u64,
    /// Parsed in advance, because every access needs it.
    pub implicit_sync: bool,
}

impl FileHints {
    pub fn new(filename: &[u8], nodes: u64) -> Self {
        let defaults = KNOWN.iter().filter_map(|(key, _, default)| Some((*key, (*default)?)));
        let mut values: InfoHints =
            defaults.map(|(key, value)| (Vec::from(key), Vec::from(value))).collect();
        values.insert(b"cb_nodes".to_vec(), nodes.to_string().into_bytes());
        values.insert(b"filename".to_vec(), filename.to_vec());
        values.insert(b"mpi_memory_alloc_kinds".to_vec(), b"mpi,system".to_vec());
        Self { values, nodes, implicit_sync: true }
    }

    /// Adopts the valid hints of an info object, and keeps the others as they are.
    pub fn update(&mut self, given: &InfoHints) {
        for (key, syntax, _) in KNOWN {
            let value = given.get(key.as_bytes()).and_then(|value| str::from_utf8(value).ok());
            let value = value.map(|value| match syntax {
                Text => value.to_owned(),
                _ => value.trim().to_ascii_lowercase(),
            });
            if let Some(value) = value.filter(|value| syntax.accepts(value)) {
                self.values.insert(Vec::from(*key), value.into_bytes());
            }
        }
        let aggregators = self.number("cb_nodes").min(self.nodes);
        self.values.insert(b"cb_nodes".to_vec(), aggregators.to_string().into_bytes());
        self.implicit_sync = self.text("implicit_sync") == Some("true");
    }

    pub fn to_info(&self) -> InfoHints {
        self.values.clone()
    }

    pub fn permissions(&self) -> u32 {
        let given = self.text("file_perm").and_then(|mode| u32::from_str_radix(mode, 8).ok());
        given.unwrap_or(DEFAULT_PERMISSIONS)
    }

    pub fn buffering(&self, is_write: bool) -> BufferingHints {
        let is_enabled = match self.text(if is_write { "romio_cb_write" } else { "romio_cb_read" })
        {
            Some("enable") => Some(true),
            Some("disable") => Some(false),
            _ => (self.text("collective_buffering") == Some("false")).then_some(false),
        };
        let (buffer_size, aggregators) = (self.number("cb_buffer_size"), self.number("cb_nodes"));
        BufferingHints { is_enabled, buffer_size, aggregators }
    }

    fn text(&self, key: &str) -> Option<&str> {
        str::from_utf8(self.values.get(key.as_bytes())?).ok()
    }

    fn number(&self, key: &str) -> u64 {
        let number = self.text(key).and_then(|number| number.parse().ok());
        number.expect("the hint has a default, and only valid values replace it")
    }
}

persist! { struct FileHints { values, nodes, implicit_sync } }
