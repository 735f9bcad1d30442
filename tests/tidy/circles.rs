//! Files of one room do not use each other in circles: each can be read after those that it uses.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, assert_none, files};

/// The rooms that this holds for. A `mod.rs` does not count: it puts its room together.
const ROOMS: &[&str] = &["blobs", "certs", "consensus", "gateway", "net", "node", "scheduler"];

/// A module as the parts of its path, as in `["net", "peer"]`.
type Module = Vec<String>;

/// The module of a file.
fn module_of(source: &Source) -> Module {
    let path = source.name.trim_start_matches("src/").trim_end_matches(".rs");
    path.trim_end_matches("/mod").split('/').map(str::to_owned).collect()
}

/// The paths that a tree such as `a::{b, c::D}` names, each behind `before`.
fn paths(tree: &str, before: &[String], found: &mut Vec<Module>) {
    let (mut depth, mut from) = (0, 0);
    let mut branches = Vec::new();
    for (at, letter) in tree.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => {
                branches.push(&tree[from..at]);
                from = tree.len();
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                branches.push(&tree[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    branches.push(&tree[from..]);
    for branch in branches {
        let (stem, rest) = branch.split_once('{').unwrap_or((branch, ""));
        let parts = stem.split("::").map(|part| part.split_whitespace().next().unwrap_or(""));
        let mut path = before.to_vec();
        path.extend(parts.filter(|part| !part.is_empty()).map(str::to_owned));
        if rest.is_empty() { found.push(path) } else { paths(rest, &path, found) }
    }
}

/// What a file names by `use`, from the crate's root.
fn used_by(source: &Source, module: &[String]) -> Vec<Module> {
    let code: Vec<&str> = source.product().map(|(_, line)| line).collect();
    let code = code.join("\n");
    let mut found = Vec::new();
    for used in code.split("use ").skip(1).filter_map(|rest| rest.split_once(';')) {
        let mut named = Vec::new();
        paths(used.0, &[], &mut named);
        found.extend(named.into_iter().filter_map(|path| {
            let ups = path.iter().take_while(|part| *part == "super").count();
            match path.first()?.as_str() {
                "crate" => Some([&module[..1], &path[1..]].concat()),
                "self" => Some([module, &path[1..]].concat()),
                "super" => {
                    Some([&module[..module.len().saturating_sub(ups)], &path[ups..]].concat())
                }
                _ => None,
            }
        }));
    }
    found
}

#[test]
fn files_of_a_room_do_not_use_each_other_in_circles() {
    let sources = files("src", &["rs"]);
    let in_room = |source: &&Source| {
        let is_part = !source.name.ends_with("/mod.rs") && !source.name.contains("/sim/");
        ROOMS.contains(&&*module_of(source)[0]) && is_part && !source.is_test()
    };
    let parts: BTreeMap<Module, &Source> =
        sources.iter().filter(in_room).map(|source| (module_of(source), source)).collect();
    let file_of =
        |path: Module| (1..=path.len()).rev().find_map(|len| parts.get_key_value(&path[..len]));
    let mut uses: BTreeMap<&Module, BTreeSet<&Module>> = BTreeMap::new();
    for (module, source) in &parts {
        let used = used_by(source, module).into_iter().filter_map(file_of).map(|(used, _)| used);
        uses.insert(module, used.filter(|used| *used != module).collect());
    }
    // Whoever uses none that is left is in no circle, and so is whom none that is left uses.
    loop {
        let left: BTreeSet<&Module> = uses.keys().copied().collect();
        let used: BTreeSet<&Module> = uses.values().flatten().copied().collect();
        uses.retain(|module, uses| {
            uses.retain(|other| left.contains(other));
            !uses.is_empty() && used.contains(module)
        });
        if uses.len() == left.len() {
            break;
        }
    }
    let circles = uses.iter().map(|(module, uses)| {
        let uses: Vec<_> = uses.iter().map(|other| other.join("::")).collect();
        format!("{} uses {}", module.join("::"), uses.join(", "))
    });
    assert_none(
        "files use each other in a circle; move what both need",
        &circles.collect::<Vec<_>>(),
    );
}
