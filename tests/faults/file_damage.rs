//! Damages files at random, as a faulty disk or a careless operator would.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::Rng;
use rand::rngs::StdRng;

/// The size of a disk page.
const PAGE: u64 = 4_096;

/// The files under a directory whose names match.
pub fn files(dir: &Path, wanted: &dyn Fn(&str) -> bool) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // The directory of a replica that is being rebuilt may have been removed.
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files(&path, wanted));
        } else if path.file_name().and_then(|name| name.to_str()).is_some_and(wanted) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Corrupts a file in a random way, and returns a description. A running node may change or delete
/// the file meanwhile.
pub fn corrupt_file(path: &Path, random: &mut StdRng) -> &'static str {
    let Ok(file) = File::options().read(true).write(true).open(path) else {
        return "is gone";
    };
    let len = used_len(path, &file);
    if len == 0 {
        return "is empty";
    }
    let at = random.random_range(0..len);
    match random.random_range(0..10) {
        0 => {
            file.set_len(at).expect("the file should be truncated");
            "is cut"
        }
        1 => {
            let page = at / PAGE * PAGE;
            let zeros = vec![0; (len - page).min(PAGE) as usize];
            file.write_all_at(&zeros, page).expect("the write should succeed");
            "has a page of zeros"
        }
        2 => {
            file.write_all_at(&[7; 100], len).expect("the write should succeed");
            "is longer"
        }
        3 => std::fs::remove_file(path).map_or("is gone", |()| "is removed"),
        _ => {
            let mut byte = [0];
            if file.read_exact_at(&mut byte, at).is_err() {
                return "has shrunk";
            }
            byte[0] ^= 1 << random.random_range(0..8);
            file.write_all_at(&byte, at).expect("the write should succeed");
            "has a flipped bit"
        }
    }
}

/// The length of a file, without the zeros with which a log is extended in advance.
fn used_len(path: &Path, file: &File) -> u64 {
    if path.extension().is_none_or(|extension| extension != "raftlog") {
        return file.metadata().map_or(0, |metadata| metadata.len());
    }
    let bytes = std::fs::read(path).unwrap_or_default();
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}
