//! Parses version scripts and dynamic lists. Only the visibility of symbols is kept, not their
//! versions. Pure.

#[derive(Debug, Default, PartialEq, Eq)]
pub struct VersionScript {
    global: Vec<String>,
    local: Vec<String>,
}

impl VersionScript {
    /// Adds the patterns of a script.
    pub fn add(&mut self, text: &str) {
        let text = without_comments(text);
        let spaced = text.replace('{', " { ").replace('}', " } ").replace(';', " ; ");
        let spaced = spaced.replace(':', " : ").replace(" :  : ", "::");
        let mut tokens = spaced.split_whitespace().peekable();
        let (mut depth, mut is_global, mut is_cxx) = (0_u32, true, false);
        while let Some(token) = tokens.next() {
            match token {
                "{" => depth += 1,
                "}" => {
                    (depth, is_cxx) = (depth.saturating_sub(1), false);
                    is_global |= depth == 0;
                }
                "global" | "local" if tokens.next_if_eq(&":").is_some() => {
                    is_global = token == "global";
                }
                "extern" => is_cxx = tokens.next() == Some("\"C++\""),
                _ if depth == 0 || token == ";" => {}
                // These patterns match demangled names, so every C++ symbol has to stay visible.
                _ if is_cxx && is_global => self.add_global("_Z*"),
                _ if is_cxx => {}
                _ if is_global => self.add_global(token.trim_matches('"')),
                _ => self.local.push(token.trim_matches('"').to_owned()),
            }
        }
    }

    pub fn add_global(&mut self, pattern: &str) {
        self.global.push(pattern.to_owned());
    }

    pub fn is_global(&self, name: &str) -> bool {
        best_match(&self.global, name).is_some()
    }

    pub fn is_local(&self, name: &str) -> bool {
        best_match(&self.local, name) > best_match(&self.global, name)
    }
}

/// Ranks the most specific pattern that matches: the name itself, another pattern, or `*`.
fn best_match(patterns: &[String], name: &str) -> Option<u8> {
    let matching = patterns.iter().filter(|it| matches_glob(it.as_bytes(), name.as_bytes()));
    matching.map(|it| u8::from(it != "*") + u8::from(it == name)).max()
}

fn matches_glob(pattern: &[u8], name: &[u8]) -> bool {
    match (pattern, name) {
        ([], _) => name.is_empty(),
        ([b'*', rest @ ..], _) => (0..=name.len()).any(|skip| matches_glob(rest, &name[skip..])),
        (_, []) => false,
        ([b'[', rest @ ..], [first, name @ ..]) => {
            let Some(end) = rest.iter().position(|it| *it == b']') else { return false };
            is_in_class(&rest[..end], *first) && matches_glob(&rest[end + 1..], name)
        }
        ([expected, rest @ ..], [first, name @ ..]) => {
            (*expected == b'?' || expected == first) && matches_glob(rest, name)
        }
    }
}

fn is_in_class(class: &[u8], byte: u8) -> bool {
    if let [b'!' | b'^', rest @ ..] = class {
        return !is_in_class(rest, byte);
    }
    let is_in_range = |it: &[u8]| it[1] == b'-' && (it[0]..=it[2]).contains(&byte);
    class.contains(&byte) || class.windows(3).any(is_in_range)
}

fn without_comments(text: &str) -> String {
    let mut parts = text.split("/*");
    let first = parts.next();
    let code = parts.filter_map(|part| Some(part.split_once("*/")?.1));
    let code: Vec<&str> = first.into_iter().chain(code).collect();
    let code = code.join(" ");
    let lines: Vec<&str> = code.lines().filter_map(|line| line.split('#').next()).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locals<'a>(text: &str, names: &[&'a str]) -> Vec<&'a str> {
        let mut script = VersionScript::default();
        script.add(text);
        names.iter().copied().filter(|name| script.is_local(name)).collect()
    }

    #[test]
    fn the_most_specific_pattern_decides() {
        let text = "V1 { global: api_*; get[a-c]; /* other; */ local: api_private; *; };
                    V2 { newer; # other;
                    } V1;";
        let names = ["api_open", "api_private", "getb", "getd", "newer", "other"];
        assert_eq!(locals(text, &names), ["api_private", "getd", "other"]);
    }

    #[test]
    fn cxx_patterns_keep_all_cxx_symbols_visible() {
        let text = r#"{ global: extern "C++" { api::*; }; plain; local: *; };"#;
        assert_eq!(locals(text, &["_ZN3api1fEv", "plain", "other"]), ["other"]);
    }
}
