//! The commands that `faasm cluster up` suggests. They must work when they are pasted together.

use std::path::Path;

use faasm_terminal::hint;

use super::status::LocalNodeStatus;
use crate::GlobalArgs;
use crate::connection::named;
use crate::project::manifest::{MANIFEST, Project};

/// The command line `faasm WORDS` for the cluster in `data_dir`.
pub fn command(globals: &GlobalArgs, data_dir: &Path, words: &str) -> String {
    // `faasm use` or FAASM_CLUSTER may have selected another cluster than the one that just started.
    let is_selected = named::resolve(globals)
        .is_ok_and(|selected| selected.cluster.is_none() && selected.data_dir == globals.data_dir);
    if is_selected {
        hint::command(words)
    } else {
        format!("faasm {words} --data-dir {}", hint::quote(data_dir))
    }
}

/// The text that follows the table of the nodes, which are in `data_dir`.
pub fn text(globals: &GlobalArgs, data_dir: &Path, nodes: &[LocalNodeStatus]) -> String {
    let command = |words: &str| command(globals, data_dir, words);
    let (project, exists) = project();
    let function = if project == "." { "hello" } else { &project };
    let lines: Vec<String> = path_export_line()
        .into_iter()
        .chain((!exists).then(|| format!("faasm new {project}")))
        .chain([command(&format!("upload {project}"))])
        .chain([command(&format!("invoke {function} --input world"))])
        .collect();
    let url = nodes.iter().find_map(|node| node.web.as_ref());
    let web = url.map_or_else(String::new, |url| {
        format!("Functions uploaded with --http are served at {url}/USER/NAME/.\n")
    });
    format!(
        "\nTo watch the cluster, open one of the HTTP addresses in a browser, or run `{}`.\n\
         To stop it, run `{}`.\n{web}\nNext:\n  {}",
        command("top"),
        command("cluster down"),
        lines.join("\n  ")
    )
}

/// The directory of an example project, and whether it exists already.
fn project() -> (String, bool) {
    let is_callable = |project: Project| project.name.is("hello") && project.ranks.is_none();
    for directory in [".", "hello"] {
        let path = Path::new(directory);
        if path.join(MANIFEST).exists() && Project::find(Some(path)).is_ok_and(is_callable) {
            return (directory.to_owned(), true);
        }
    }
    let mut names = std::iter::once("hello".to_owned()).chain((2..).map(|n| format!("hello{n}")));
    (names.find(|name| !Path::new(name).exists()).expect("the names are endless"), false)
}

/// A shell command that adds this binary to `PATH`, if `faasm` is not found there.
fn path_export_line() -> Option<String> {
    let path = std::env::var_os("PATH")?;
    let is_found = std::env::split_paths(&path).any(|directory| directory.join("faasm").is_file());
    let binary = std::env::current_exe().ok().filter(|_| !is_found)?;
    Some(format!("export PATH={}:\"$PATH\"", hint::quote(binary.parent()?)))
}
