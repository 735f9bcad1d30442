//! Everything that the documentation refers to exists: links, anchors, files, commands, options,
//! requests and settings.

use std::collections::BTreeSet;
use std::path::Path;

use super::interfaces::{Command, routes, settings};
use super::{ROOT, Source, assert_none, files, is_program};

/// The prefixes that identify a path in the repository.
const DIRECTORIES: [&str; 7] =
    ["src/", "tests/", "scripts/", "sdk/", "examples/", "cluster/", "docs/"];
/// Requests outside of `/v1/`.
const UNVERSIONED_PATHS: [&str; 5] = ["/healthz", "/readyz", "/metrics", "/", "/page/{file}"];
/// These distinguish a file such as `state.md` from a setting.
const FILE_EXTENSIONS: &[&str] = &["c", "h", "key", "md", "pem", "py", "rs", "toml", "wasm"];
/// Prefixes of names that only look like settings.
const NOT_SETTINGS: &[&[&str]] = &[
    // Actions in the audit log.
    &["function.config", "function.download", "function.rollback", "function.upload"],
    // WebAssembly instructions.
    &["memory.atomic", "memory.copy", "memory.fill", "memory.grow", "memory.init"],
    // Files of a cgroup.
    &["memory.high", "memory.limit_in_bytes", "memory.max"],
    // Kernel settings.
    &["net.core"],
    // The Python API.
    &["state.buffer", "state.keys", "state.update"],
];

fn pages() -> Vec<Source> {
    files("", &["md"])
}

/// Code spans and the lines of code blocks, with continuation lines joined.
fn code(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (at, part) in text.split("```").enumerate() {
        if at % 2 == 1 {
            found.extend(part.replace("\\\n", " ").lines().map(str::to_owned));
        } else {
            found.extend(part.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " ")));
        }
    }
    found
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| c.is_whitespace() || "'\"()|,;".contains(c))
        .map(|word| word.trim_start_matches("./").trim_end_matches('.'))
        .filter(|word| !word.is_empty())
}

/// Fails with every problem that `wrong` finds in the code of any page.
fn check(rule: &str, wrong: impl Fn(&Source, &str) -> Option<String>) {
    let mut broken = Vec::new();
    for page in pages() {
        let found = code(&page.text).into_iter().filter_map(|code| wrong(&page, &code));
        broken.extend(found.map(|what| format!("{}: {what}", page.name)));
    }
    assert_none(rule, &broken);
}

/// The anchors that a page's headings have.
fn anchors(text: &str) -> BTreeSet<String> {
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    let headings = prose.filter_map(|line| line.strip_prefix('#'));
    let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
    let anchor = |heading: &str| {
        let name = heading.trim_start_matches('#').trim().to_lowercase();
        name.chars().filter(kept).map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn links_in_the_documents_resolve() {
    let mut broken = Vec::new();
    for page in pages() {
        let directory = Path::new(ROOT).join(&page.name);
        let directory = directory.parent().unwrap_or(Path::new(ROOT));
        for (at, line) in page.text.lines().enumerate() {
            for link in line.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
                let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
                if path.contains("://") {
                    continue;
                }
                let text = match path {
                    "" => Some(page.text.clone()),
                    path if directory.join(path).is_dir() => Some(String::new()),
                    path => std::fs::read(directory.join(path))
                        .ok()
                        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
                };
                let found = text.is_some_and(|t| anchor.is_empty() || anchors(&t).contains(anchor));
                if !found {
                    broken.push(format!("{}:{}: {link}", page.name, at + 1));
                }
            }
        }
    }
    assert_none("broken links", &broken);
}

#[test]
fn scripts_in_the_documents_can_be_run() {
    check("named in a page, but no file with the run bit", |_, code| {
        let plain = |word: &str| word.chars().all(|c| c.is_alphanumeric() || "/-+_.".contains(c));
        let mut words = words(code).filter(|word| plain(word) && !word.ends_with('/'));
        let named = words.find(|word| {
            let command = word.starts_with("scripts/") || word.starts_with("sdk/c/faasm-c");
            let path = Path::new(ROOT).join(word);
            let is_data = word.ends_with(".sh") || word.ends_with(".toml");
            command && !path.is_dir() && !is_program(&path) && !is_data
        });
        named.map(str::to_owned)
    });
}

#[test]
fn files_in_the_documents_exist() {
    check("named in a page, but there is no such file", |page, code| {
        let from_page = Path::new(ROOT).join(&page.name);
        let directories = [Path::new(ROOT), from_page.parent()?];
        let mut named = words(code).filter(|word| DIRECTORIES.iter().any(|f| word.starts_with(f)));
        let missing = named.find(|word| {
            let plain = !word.contains(['*', '…', '<', '{']);
            plain && !directories.iter().any(|directory| directory.join(word).exists())
        });
        missing.map(str::to_owned)
    });
}

/// The arguments of `faasm` in a command line, up to a comment, pipe, redirection or `--`.
fn faasm_arguments(code: &str) -> Option<Vec<&str>> {
    let code = [" #", " | ", " > ", " -- "]
        .iter()
        .fold(code, |code, end| code.split(end).next().unwrap_or_default());
    let all: Vec<&str> = words(code).collect();
    let at = all.iter().position(|word| *word == "faasm" || word.ends_with("debug/faasm"))?;
    Some(all[at + 1..].to_vec())
}

fn option(word: &str) -> Option<&str> {
    let name = word.strip_prefix("--")?.split('=').next()?;
    Some(name).filter(|name| !name.is_empty())
}

#[test]
fn commands_and_options_in_the_documents_exist() {
    let root = Command::root();
    let commands = &root.subcommands;
    assert!(commands.len() >= 18, "only {} commands were found", commands.len());
    let page = pages().into_iter().find(|page| page.name == "docs/reference/cli.md");
    let page = page.map(|page| page.text).unwrap_or_default();
    let names = commands.keys().map(|name| format!("faasm {name}"));
    let missing: Vec<_> = names.filter(|name| !page.contains(&format!("`{name}"))).collect();
    assert_none("not in docs/reference/cli.md", &missing);

    let tools: String = ["scripts", "sdk/c"]
        .iter()
        .flat_map(|directory| files(directory, &["", "sh"]))
        .map(|source| source.text)
        .collect();
    let known = |name: &str| root.has_option(name) || tools.contains(&format!("--{name}"));
    check("faasm has no such command or option", |_, code| {
        let Some(line) = faasm_arguments(code) else {
            // Checks bare options and those of our scripts, but not those of other programs.
            let ours = ["--", "./scripts/", "sdk/c/"].iter().any(|start| code.starts_with(start));
            let own = code.split(" -- ").next().unwrap_or_default();
            let unknown = words(own).filter_map(option).find(|name| !known(name));
            return unknown.filter(|_| ours).map(|name| format!("--{name}"));
        };
        let name = line.first().filter(|word| word.starts_with(|c: char| c.is_lowercase()))?;
        if *name == "help" {
            return None;
        }
        let Some(command) = commands.get(*name) else {
            return Some(format!("faasm {name}"));
        };
        let sub = line.get(1).filter(|word| word.chars().all(|c| c.is_ascii_lowercase()));
        if let Some(sub) = sub
            && !command.subcommands.is_empty()
            && !command.subcommands.contains_key(*sub)
        {
            return Some(format!("faasm {name} {sub}"));
        }
        let has = |name: &str| command.has_option(name) || root.options.contains(name);
        let unknown = line.iter().filter_map(|word| option(word)).find(|name| !has(name));
        unknown.map(|option| format!("faasm {name} --{option}"))
    });
}

/// Whether a path, with names or examples as its parameters, matches a route.
fn matches_route(path: &str, route: &str) -> bool {
    let (mut parts, mut wanted) = (path.split('/'), route.split('/'));
    loop {
        match (parts.next(), wanted.next()) {
            (None, None) => return true,
            (Some(part), Some(wanted)) if wanted.starts_with("{*") => return !part.is_empty(),
            (Some(_), Some(wanted)) if wanted.starts_with('{') => {}
            (Some(part), Some(wanted)) if part == wanted => {}
            _ => return false,
        }
    }
}

/// The requests that a piece of code names: a method, if there is one, and a path.
fn requests(code: &str) -> Vec<(Option<&str>, &str)> {
    let (mut found, mut before) = (Vec::new(), "");
    for word in words(code) {
        let begins = word.find("/v1/").or(UNVERSIONED_PATHS.contains(&word).then_some(0));
        if let Some(begins) = begins {
            let path = word[begins..].split(['?', '&']).next().unwrap_or_default();
            let is_method = before.chars().all(|c| c.is_ascii_uppercase()) && !before.is_empty();
            found.push((is_method.then_some(before), path));
        }
        before = word;
    }
    found
}

#[test]
fn requests_in_the_documents_exist_and_all_are_documented() {
    let routes = routes();
    assert!(routes.len() >= 30, "only {} routes were found", routes.len());
    check("no such request", |_, code| {
        let exists = |(method, path): &(Option<&str>, &str)| {
            let is_one = |(of, route): &(String, String)| {
                method.is_none_or(|method| method == of) && matches_route(path, route)
            };
            routes.iter().any(is_one)
        };
        let unknown = requests(code).into_iter().find(|request| !exists(request));
        unknown.map(|(method, path)| format!("{} {path}", method.unwrap_or_default()))
    });

    let page = pages().into_iter().find(|page| page.name == "docs/reference/http-api.md");
    let spans = code(&page.map(|page| page.text).unwrap_or_default());
    let named: Vec<_> = spans.iter().flat_map(|code| requests(code)).collect();
    let is_named = |(method, route): &&(String, String)| {
        let shape = |path: &str| path.split('/').map(|p| p.starts_with('{')).collect::<Vec<_>>();
        let same = |path: &str| matches_route(path, route) && shape(path) == shape(route);
        named.iter().any(|(of, path)| *of == Some(method.as_str()) && same(path))
    };
    let missing = routes.iter().filter(|route| !is_named(route));
    let missing: Vec<_> = missing.map(|(method, route)| format!("{method} {route}")).collect();
    assert_none("not in docs/reference/http-api.md", &missing);
}

#[test]
fn variables_metrics_and_settings_in_the_documents_exist() {
    let text = |directory, extensions: &[&str]| -> String {
        files(directory, extensions).into_iter().map(|source| source.text).collect()
    };
    let extensions = ["rs", "sh", "h", "c", "cpp", "cmake", "service", "py", "yaml", "sbatch", ""];
    let code =
        ["src", "tests", "scripts", "sdk", "cluster"].map(|directory| text(directory, &extensions));
    let vagrant = std::fs::read_to_string(Path::new(ROOT).join("Vagrantfile")).unwrap_or_default();
    let settings = settings();
    check("nothing in the code has this name", |_, snippet| {
        let part = |c: char| !(c.is_alphanumeric() || "_.".contains(c));
        let missing = |word: &&str| {
            let ours = word.starts_with("FAASM_") || word.starts_with("faasm_");
            let named = ours && !word.ends_with('_') && !word.contains('.') && word.is_ascii();
            let exists = || code.iter().any(|text| text.contains(*word)) || vagrant.contains(*word);
            let unknown = word.split_once('.').is_some_and(|(section, rest)| {
                let field = rest.split('.').next().unwrap_or(rest);
                let is_field = !field.is_empty() && !FILE_EXTENSIONS.contains(&field);
                is_field && settings.get(section).is_some_and(|fields| !fields.contains(field))
            });
            let is_other = || NOT_SETTINGS.concat().iter().any(|prefix| word.starts_with(prefix));
            (named && !exists()) || (unknown && !is_other())
        };
        snippet.split(part).find(missing).map(str::to_owned)
    });
}
