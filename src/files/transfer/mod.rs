//! Uploads and downloads of whole files and trees, which bypass the cache.
//!
//! | File | Responsibility |
//! |---|---|
//! | `put`, `stage` | Atomic uploads of one file, and of many |
//! | `stream` | Reading one version of a file |
//! | `pin`, `export` | Keeping one instant of a tree, and reading all of it |

pub(crate) mod export;
pub(crate) mod pin;
pub(crate) mod put;
pub(crate) mod stage;
pub(crate) mod stream;
