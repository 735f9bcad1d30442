//! Rules for the Cargo manifests.

use std::path::Path;

use super::{ROOT, assert_none};

fn manifest(name: &str) -> toml::Table {
    let text = std::fs::read_to_string(Path::new(ROOT).join(name)).expect(name);
    text.parse().expect(name)
}

/// Otherwise `cargo test -p CRATE` selects other features than `--workspace`, and rebuilds crates.
#[test]
fn the_harness_depends_on_every_third_party_crate() {
    let (root, harness) = (manifest("Cargo.toml"), manifest("tests/harness/Cargo.toml"));
    let all = root["workspace"]["dependencies"].as_table().expect("a table of dependencies");
    let missing: Vec<String> = all
        .iter()
        .filter(|(_, source)| source.get("path").is_none())
        .map(|(name, _)| name.clone())
        .filter(|name| harness["dependencies"].get(name).is_none())
        .collect();
    assert_none("missing from tests/harness/Cargo.toml", &missing);
}
