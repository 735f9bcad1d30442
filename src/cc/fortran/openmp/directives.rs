//! Replaces the directives that flang lacks or translates wrongly with equivalent ones.

use std::collections::HashMap;

use super::super::ir::Untranslatable;
use super::super::repairs::split;
use super::source::{Directive, Statement, is_in_name, statements};

/// These only permit or suggest optimizations.
const HINT_DIRECTIVES: [&str; 7] =
    ["declare simd", "assume", "end assume", "assumes", "nothing", "unroll", "end unroll"];
const HINT_CLAUSES: &str = "aligned nontemporal order affinity hint";
const INDENT: &str = "      ";

/// Returns the new text of a preprocessed source, unless it needs no change. Its lines have no
/// length limit.
pub fn rewrite_directives(source: &[u8]) -> Result<Option<Vec<u8>>, Untranslatable> {
    // Strings may have any encoding, so each byte stands for itself.
    let statements = statements(&source.iter().copied().map(char::from).collect::<String>());
    check_declared_reductions(&statements)?;
    let mut replacements = HashMap::new();
    for (at, statement) in statements.iter().enumerate() {
        let Some(original) = &statement.directive else { continue };
        let mut directive = original.clone();
        simplify_clauses(&mut directive);
        let defines_variables = simplify_loop(&mut directive) && !directive.has("end");
        limit_collapse(&mut directive, &statements[at + 1..]);
        if directive.starts_with("atomic") {
            let count = if directive.has("capture") { 2 } else { 1 };
            let updates = statements.iter().enumerate().skip(at + 1).take(count);
            replacements.extend(updates.filter_map(|(at, it)| Some((at, group_terms(&it.code)?))));
        }
        if let Some(texts) = replace_construct(&mut directive, &statements[at..]) {
            replacements.extend(texts.into_iter().map(|(offset, text)| (at + offset, text)));
        } else if directive != *original {
            replacements.entry(at).or_insert_with(|| directive.to_string());
        }
        if defines_variables {
            // No statement may stand between `target` and `teams`.
            let outer = statements[..at].last().and_then(|it| it.directive.as_ref());
            let target = outer.filter(|it| {
                it.starts_with("target")
                    && !it.has("data update teams parallel")
                    && original.starts_with("teams")
            });
            let text = final_values(original, target, &statements[at + 1..])?;
            let entry = replacements.entry(at - usize::from(target.is_some()));
            entry.or_insert_with(|| target.unwrap_or(&directive).to_string()).insert_str(0, &text);
        }
    }
    let text = || with_replacements(&statements, &replacements);
    Ok((!replacements.is_empty()).then(|| text().chars().flat_map(u8::try_from).collect()))
}

/// Keeps the line numbers of the other statements.
fn with_replacements(statements: &[Statement], replacements: &HashMap<usize, String>) -> String {
    let (mut text, mut number) = (String::new(), 1_usize);
    for (at, statement) in statements.iter().enumerate() {
        let replacement = replacements.get(&at);
        for line in statement.text.lines() {
            let marker =
                line.strip_prefix("#line").and_then(|it| it.rsplit(' ').next()?.parse().ok());
            number = marker.unwrap_or(number + 1);
            if replacement.is_none() || marker.is_some() || line.is_empty() {
                text.extend([line, "\n"]);
            }
        }
        text.extend(replacement.map(|it| format!("{it}#line {number}\n")));
    }
    text
}

/// Flang knows a declared reduction by its name alone, and would use the first declaration for all.
/// It crashes if the name is an operator.
fn check_declared_reductions(statements: &[Statement]) -> Result<(), Untranslatable> {
    let mut declared = HashMap::new();
    let directives = statements.iter().filter_map(|it| it.directive.as_ref());
    for directive in directives.filter(|it| it.starts_with("declare reduction")) {
        let argument = directive.argument("reduction").unwrap_or_default().to_ascii_lowercase();
        let name = argument.split(':').next().unwrap_or_default().trim();
        if !name.chars().all(is_in_name) {
            return Err(Untranslatable::new(name, "`declare reduction` for an operator"));
        }
        if *declared.entry(name.to_owned()).or_insert(directive) != directive {
            return Err(Untranslatable::new(name, "a second `declare reduction` with this name"));
        }
    }
    Ok(())
}

fn simplify_clauses(directive: &mut Directive) {
    directive.remove(HINT_CLAUSES);
    if directive.starts_with("flush") {
        directive.remove("acq_rel acquire release seq_cst");
    }
    let is_simd = directive.starts_with("simd");
    for (at, (word, argument)) in std::mem::take(&mut directive.0).into_iter().enumerate() {
        let text = argument.as_deref().unwrap_or_default().replace(' ', "").to_ascii_lowercase();
        let is_predefined = |name: &str| name.starts_with("omp_") && name.ends_with("_mem_alloc");
        match word.as_str() {
            // Flang ignores all that follows a common block in the list.
            "copyin" if text.contains("/,") => {
                text.split(',').for_each(|it| directive.add(&word, it))
            }
            "reduction" | "in_reduction" | "task_reduction" if text.starts_with("-:") => {
                directive.add(&word, &text.replacen('-', "+", 1));
            }
            "if" if is_simd || text.starts_with("simd:") => {}
            // All predefined allocators provide the same memory.
            "allocate" if at > 0 && text.split_once(':').is_none_or(|it| is_predefined(it.0)) => {}
            "ordered" => directive.0.push((word, None)),
            _ => directive.0.push((word, argument)),
        }
    }
}

/// Flang lacks `parallel loop` and `taskloop simd`, and loses clauses of `distribute` with `simd`.
/// Returns whether the directive has changed.
fn simplify_loop(directive: &mut Directive) -> bool {
    if directive.has("parallel") && directive.has("loop") {
        directive.replace("loop", "do");
        directive.remove("bind");
    } else if directive.has("taskloop distribute") && directive.has("simd") {
        directive.remove("simd simdlen safelen");
    } else {
        return false;
    }
    true
}

/// Unlike their replacements, `simd` and `loop` define the loop variables after the loop. The loop
/// itself uses private copies, so these assignments of the final values can precede it.
fn final_values(
    directive: &Directive,
    target: Option<&Directive>,
    following: &[Statement],
) -> Result<String, Untranslatable> {
    let depth = directive.argument("collapse").unwrap_or("1");
    let loops = code(following).take(depth.parse().unwrap_or(usize::MAX)).map_while(loop_control);
    let (mut last, mut beyond, mut all_bounds) = (String::new(), String::new(), String::new());
    for (level, (name, bounds)) in loops.enumerate() {
        let is_in = |text: &str| names(text).any(|it| it.eq_ignore_ascii_case(&name));
        let is_listed = |it: &Directive| it.0.iter().flat_map(|it| &it.1).any(|it| is_in(it));
        all_bounds += &format!("{bounds},");
        // A variable with an explicit clause follows that. `target` copies a scalar by default.
        if is_listed(directive) || target.is_some_and(|it| !is_listed(it) && !it.has("defaultmap"))
        {
            continue;
        }
        let (lower, upper, step) = match items(&bounds)[..] {
            [lower, upper] if !is_in(&all_bounds) => (lower, upper, "1"),
            [lower, upper, step] if !is_in(&all_bounds) => (lower, upper, step),
            _ => return Err(Untranslatable::new(&name, "an OpenMP loop with these bounds")),
        };
        let assign = |value: String| format!("{INDENT}if({level}<({depth})){name}={value}\n");
        // The bounds of an inner loop may depend on the last iteration of this one.
        last += &assign(format!("{lower}+({upper}-({lower}))/({step})*({step})"));
        beyond += &assign(format!("{name}+({step})"));
    }
    Ok(last + &beyond)
}

/// The names in an expression, except those of components.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_in_name(c) && c != '%').filter_map(|it| it.split('%').next())
}

fn items(list: &str) -> Vec<&str> {
    split(list, 0..list.len(), ',').into_iter().map(|it| &list[it]).collect()
}

/// The single statements, without directives.
fn code(statements: &[Statement]) -> impl Iterator<Item = &str> {
    let lines = statements.iter().filter(|it| !it.code.starts_with('!'));
    lines.flat_map(|it| it.code.split(';')).filter(|it| !it.trim().is_empty())
}

/// Flang evaluates all bounds before a collapsed nest, so a loop whose bounds depend on an outer
/// one must stay sequential. So must one that other statements precede.
fn limit_collapse(directive: &mut Directive, following: &[Statement]) {
    let Some(argument) = directive.argument("collapse") else { return };
    let asked = argument.parse::<usize>().ok();
    let mut variables: Vec<String> = Vec::new();
    for statement in code(following).take(asked.unwrap_or(usize::MAX)) {
        let is_outer = |name: &str| variables.iter().any(|variable| variable == name);
        match loop_control(statement) {
            Some((variable, bounds)) if !names(&bounds).any(is_outer) => {
                variables.push(variable);
            }
            None if asked.is_none() || variables.is_empty() => return,
            _ => {
                let depth = format!("min({argument}, {})", variables.len());
                let depth = asked.map_or(depth, |_| variables.len().to_string());
                directive.remove("collapse");
                return directive.add("collapse", &depth);
            }
        }
    }
}

/// The variable and the bounds of a `do` statement, which may have labels and a name.
fn loop_control(statement: &str) -> Option<(String, String)> {
    let statement = statement.replace(' ', "").to_ascii_lowercase();
    let (start, bounds) =
        statement.split_once('=').filter(|it| !it.0.contains('(') && items(it.1).len() > 1)?;
    let is_label = |c: char| c.is_ascii_digit() || c == ',';
    let start = start.rsplit(':').next()?.trim_start_matches(is_label);
    Some((start.strip_prefix("do")?.trim_start_matches(is_label).into(), bounds.into()))
}

/// Turns the atomic update `x = x + a - b`, which flang rejects, into `x = x + (+ a - b)`.
fn group_terms(statement: &str) -> Option<String> {
    let statement = statement.replace(' ', "").to_ascii_lowercase();
    let (variable, value) =
        statement.split_once('=').filter(|it| !it.1.contains([';', '\'', '"']))?;
    let (terms, mut depth) = (value.strip_prefix(variable)?, 0);
    let has_several = terms.strip_prefix(['+', '-'])?.contains(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0 && "+-".contains(c)
    });
    has_several.then(|| format!("{INDENT}{variable}={variable}+({terms})\n"))
}

/// The new texts of statements by their index. The first statement is the directive's.
fn replace_construct(
    directive: &mut Directive,
    from: &[Statement],
) -> Option<Vec<(usize, String)>> {
    if HINT_DIRECTIVES.iter().any(|name| directive.starts_with(name)) {
        Some(vec![(0, String::new())])
    } else if directive.starts_with("taskwait") && directive.has("depend") {
        if !directive.has("nowait") {
            directive.add("if", ".false.");
        }
        directive.remove("nowait");
        directive.replace("taskwait", "task");
        directive.add("default", "shared");
        Some(vec![(0, format!("{directive}!$omp end task\n"))])
    } else if directive.starts_with("ordered") && directive.has("depend doacross") {
        // Waiting for all earlier iterations satisfies any dependence.
        Some(vec![(0, format!("{INDENT}call faasm_omp_await_turn\n"))])
    } else if directive.starts_with("ordered") && directive.has("simd") {
        // The iterations of a `simd` loop take effect in order anyway.
        directive.remove("simd");
        let (end, _) = members(from, "ordered")?.pop().filter(|_| !directive.has("threads"))?;
        Some(vec![(0, String::new()), (end, String::new())])
    } else if directive.has("private firstprivate lastprivate") {
        let name = ["sections", "single"].into_iter().find(|name| directive.has(name))?;
        as_loop(directive.clone(), name, &members(from, name)?)
    } else {
        None
    }
}

/// The directives of a construct up to its end, without those in nested constructs of that name.
fn members<'a>(from: &'a [Statement], name: &str) -> Option<Vec<(usize, &'a Directive)>> {
    let (mut members, mut depth) = (Vec::new(), 1);
    for (at, statement) in from.iter().enumerate().skip(1) {
        let Some(directive) = &statement.directive else { continue };
        if directive.has(name) && !directive.has("cancel cancellation") {
            depth += if directive.starts_with("end") { -1 } else { 1 };
            if depth == 0 {
                members.push((at, directive));
                return Some(members);
            }
        } else if depth == 1 {
            members.push((at, directive));
        }
    }
    None
}

/// Turns `sections` or `single` into a loop with an iteration for each section. For those two, flang
/// makes private copies with older code, which loses bounds and default initialization.
fn as_loop(
    mut start: Directive,
    name: &str,
    members: &[(usize, &Directive)],
) -> Option<Vec<(usize, String)>> {
    let ((last, end), members) = members.split_last()?;
    // Flang finds no common block from within a `block`.
    let names_common_block = start
        .0
        .iter()
        .flat_map(|it| &it.1)
        .any(|list| list.split(',').any(|it| it.trim().starts_with('/')));
    if names_common_block || start.has("copyprivate") || end.has("copyprivate") {
        return None;
    }
    let for_loop = |directive: &Directive| {
        let mut directive = directive.clone();
        directive.replace(name, "do");
        directive
    };
    let (mut texts, mut count) = (Vec::new(), 1);
    for &(at, member) in members.iter().filter(|_| name == "sections") {
        if member.has(name) {
            texts.push((at, for_loop(member).to_string()));
        } else if member.has("section") && at == 1 {
            texts.push((at, String::new()));
        } else if member.has("section") {
            count += 1;
            texts.push((at, format!("{INDENT}else if (faasm_section == {count}) then\n")));
        }
    }
    start.add("schedule", "dynamic");
    let (start, end) = (for_loop(&start), for_loop(end));
    let head = format!("{INDENT}do faasm_section = 1, {count}; if (faasm_section == 1) then");
    // A `block` directly after a directive would be the whole body of that directive.
    texts.push((0, format!("{INDENT}continue; block; integer faasm_section\n{start}{head}\n")));
    texts.push((*last, format!("{INDENT}end if; end do\n{end}{INDENT}end block\n")));
    Some(texts)
}
