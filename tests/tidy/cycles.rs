//! Imports between files form no cycle that crosses directories, so each part of a crate can be read
//! after the parts that it uses. `mod.rs` and `lib.rs` do not count: they assemble their directory.

use std::collections::{BTreeMap, BTreeSet};

use syn::UseTree;

use super::assert_none;
use super::syntax::{Module, for_each_item, is_index, product_modules};

/// The crates that have no cycles within a directory either.
const ACYCLIC: &[&str] = &[
    "backup",
    "blobs",
    "certs",
    "consensus",
    "deploy",
    "gateway",
    "membership",
    "net",
    "node",
    "scheduler",
];

/// For each file, the files that it imports from.
type Graph<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// Resolves a tree such as `super::{a, b::C}` relative to `path`.
fn resolve(tree: &UseTree, mut path: Vec<String>, found: &mut Vec<Vec<String>>) {
    let (name, rest) = match tree {
        UseTree::Path(it) => (&it.ident, Some(&it.tree)),
        UseTree::Name(it) => (&it.ident, None),
        UseTree::Rename(it) => (&it.ident, None),
        UseTree::Glob(_) => return found.push(path),
        UseTree::Group(it) => {
            return it.items.iter().for_each(|it| resolve(it, path.clone(), found));
        }
    };
    match name.to_string().as_str() {
        "crate" => path.truncate(1),
        "super" => path.truncate(path.len().saturating_sub(1)),
        "self" => {}
        name => path.push(name.to_owned()),
    }
    match rest {
        Some(rest) => resolve(rest, path, found),
        None => found.push(path),
    }
}

fn import_graph(modules: &[Module]) -> Graph<'_> {
    let files: BTreeMap<&[String], &str> =
        modules.iter().map(|it| (&*it.path, &*it.file)).collect();
    let file_of = |path: &Vec<String>| {
        (1..=path.len()).rev().find_map(|len| files.get(&path[..len]).copied())
    };
    let mut graph = Graph::new();
    for module in modules.iter().filter(|module| !is_index(&module.file)) {
        let mut paths = Vec::new();
        for_each_item(&module.syntax, |item| {
            if let syn::Item::Use(import) = item {
                resolve(&import.tree, module.path.clone(), &mut paths);
            }
        });
        let imported = paths.iter().filter_map(file_of);
        graph.insert(
            &module.file,
            imported.filter(|it| *it != module.file && !is_index(it)).collect(),
        );
    }
    graph
}

/// The shortest chain of imports between two files, including both.
fn chain<'a>(graph: &Graph<'a>, from: &'a str, to: &str) -> Option<Vec<&'a str>> {
    let mut queue = std::collections::VecDeque::from([(from, vec![from])]);
    let mut visited = BTreeSet::new();
    while let Some((file, chain)) = queue.pop_front() {
        if file == to {
            return Some(chain);
        }
        let unvisited = graph[file].iter().filter(|next| visited.insert(**next));
        queue.extend(unvisited.map(|next| (*next, [&chain[..], &[*next]].concat())));
    }
    None
}

/// `a.rs` belongs to the directory `a/` of its submodules, as well as to its own.
fn share_directory(one: &str, other: &str) -> bool {
    let directories = |file| {
        let file = std::path::Path::new(file);
        [file.with_extension(""), file.with_file_name("")]
    };
    directories(one).iter().any(|directory| directories(other).contains(directory))
}

fn forbidden_cycles(modules: &[Module]) -> Vec<String> {
    let graph = import_graph(modules);
    let mut cycles = BTreeMap::new();
    for (file, imports) in &graph {
        let is_strict = ACYCLIC.iter().any(|name| file.starts_with(&format!("src/{name}/")));
        let checked = imports.iter().filter(|other| is_strict || !share_directory(file, other));
        for chain in checked.filter_map(|other| chain(&graph, other, file)) {
            let description = format!("{file} -> {}", chain.join(" -> "));
            cycles.insert(BTreeSet::from_iter(chain), description);
        }
    }
    cycles.into_values().collect()
}

#[test]
fn imports_form_no_cycles() {
    let cycles = forbidden_cycles(&product_modules("src"));
    assert_none("cyclic imports; move the shared items to another file", &cycles);
}

#[test]
fn cycles_are_recognised() {
    let module = |(path, code): (&str, &str)| Module {
        path: path.split('/').map(String::from).collect(),
        file: format!("src/{path}.rs"),
        syntax: syn::parse_file(code).unwrap(),
    };
    for (files, count) in [
        ([("mpi/x/a", "use crate::{y::b::B, C};"), ("mpi/y/b", "use super::super::x::a::*;")], 1),
        ([("mpi/x/a", "use crate::y::b::B;"), ("mpi/y/b", "use other::x::a::A;")], 0),
        ([("mpi/a", "use super::b::B;"), ("mpi/b", "use crate::a;")], 0),
        ([("mpi/a", "use b::B;"), ("mpi/a/b", "use super::A;")], 0),
        ([("net/a", "use super::b::B;"), ("net/b", "use crate::a;")], 1),
    ] {
        assert_eq!(forbidden_cycles(&files.map(module)).len(), count, "{files:?}");
    }
}
