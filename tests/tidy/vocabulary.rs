//! Rejects words that the project has replaced with the established terms of the field.

use super::{Source, assert_none, files, rust_files};

/// Each retired word or phrase with its inflections, and what to write instead.
const RETIRED: &[(&[&str], &str)] = &[
    (&["accepted call", "accepted calls"], "durable call"),
    (&["brevity"], "duration estimate"),
    (&["carrier", "carriers"], "run-next executor"),
    (&["crew", "crews"], "pool"),
    (&["desk", "desks", "door", "doors"], "handle, or what the thing is"),
    (&["folder", "folders", "subfolder", "subfolders"], "directory"),
    (&["give way", "gives way", "giving way", "gave way"], "yield, or evict"),
    (&["has room", "have room", "no room"], "capacity"),
    (&["hub", "hubs"], "data-plane executor"),
    (&["in vain"], "unsuccessful"),
    (&["ledger", "ledgers"], "store"),
    (&["linger", "lingers", "lingering", "lookout"], "busy-poll"),
    (&["manner", "manners"], "options, or mode"),
    (&["mend", "mends", "mended"], "fix, or repair"),
    (&["pass over", "passes over", "passed over"], "skip"),
    (&["refuse", "refuses", "refused", "refusing", "refusal", "refusals"], "reject"),
    (&["reign", "reigns"], "term, or epoch"),
    (&["seat", "seats", "seated"], "attach, or what the thing is"),
    (&["under way"], "in flight"),
    (&["unsure"], "indeterminate"),
    (&["warmth"], "pool selection"),
];

/// Retired names of test fixtures. Only these exact identifiers are rejected.
const RETIRED_NAMES: &[(&str, &str)] = &[
    ("Answer", "Response"),
    ("LOOK", "POLL_INTERVAL"),
    ("PATIENCE", "TIMEOUT"),
    ("keeper", "reaper"),
];

/// Released names, standard terms and names in libraries that contain a retired word.
const ALLOWED: &[&str] = &[
    "--folder",
    "?folder",
    "&folder",
    "`folder`",
    "\"folder\"",
    "\"folders\"",
    "folder, link, unpack",
    "RootFolder",
    "_refused_total",
    "faasm_http_requests_under_way",
    "sqlite/ledger.c",
    "alice/ledger",
    "Accepted(",
    "call.accepted",
    "onnection refused",
    "ConnectionRefused",
    "incoming.refuse()",
    "socket_linger",
    "SO_LINGER",
    "GitHub",
    "X-Hub-Signature",
];

/// The words of a line in lower case, with a space before and after each. Identifiers are split at
/// underscores and at changes of case.
pub fn words(line: &str) -> String {
    let mut words = String::from(" ");
    let mut previous = ' ';
    for c in line.chars().chain([' ']) {
        let starts_word = c.is_uppercase() && previous.is_lowercase();
        if (starts_word || !c.is_alphabetic()) && !words.ends_with(' ') {
            words.push(' ');
        }
        if c.is_alphabetic() {
            words.extend(c.to_lowercase());
        }
        previous = c;
    }
    words
}

/// Removes the string literals without spaces. In a test, those are data, such as a guest's name.
fn without_data(line: &str) -> String {
    let parts = line.split('"').enumerate().filter(|(at, part)| at % 2 == 0 || part.contains(' '));
    parts.map(|(_, part)| part).collect::<Vec<_>>().join("\"")
}

/// One message for each retired word in a line.
fn retired_words(line: &str) -> Vec<String> {
    let without = |line: String, allowed: &&str| line.replace(allowed, "");
    let words = words(&ALLOWED.iter().fold(line.to_owned(), without));
    let is_used = |form: &&&str| {
        let is_whole =
            |(at, _)| words[..at].ends_with(' ') && words[at + form.len()..].starts_with(' ');
        words.contains(**form) && words.match_indices(**form).any(is_whole)
    };
    let message = |(forms, term): &(&[&str], &str)| {
        forms.iter().find(is_used).map(|form| format!("\"{form}\": write {term}"))
    };
    let has = |name: &str| {
        line.contains(name) && line.split(|c: char| !c.is_alphanumeric()).any(|it| it == name)
    };
    let names = RETIRED_NAMES.iter().filter(|(name, _)| has(name));
    let names = names.map(|(name, term)| format!("\"{name}\": write {term}"));
    RETIRED.iter().filter_map(message).chain(names).collect()
}

#[test]
fn retired_words_are_found_in_prose_and_identifiers() {
    for line in [
        "a Folder.",
        "fn make_folder()",
        "struct JobFolders;",
        "MAX_FOLDER",
        "SYNC_PATIENCE",
        "is under way",
    ] {
        assert_eq!(retired_words(line).len(), 1, "{line}");
    }
    for line in ["github.com", "amend", "ErrorKind::ConnectionRefused"] {
        assert!(retired_words(line).is_empty(), "{line}");
    }
}

/// Help texts, messages and identifiers are all in the Rust sources.
#[test]
fn code_and_documents_use_no_retired_words() {
    let mut broken = Vec::new();
    let code = rust_files().into_iter().filter(|source| source.name != file!());
    for Source { name, text } in code.chain(files("", &["md"])) {
        for (index, line) in text.lines().enumerate() {
            let line = if name.starts_with("tests/") { &without_data(line) } else { line };
            let found = retired_words(line).into_iter();
            broken.extend(found.map(|message| format!("{name}:{}: {message}", index + 1)));
        }
    }
    assert_none("retired words", &broken);
}
