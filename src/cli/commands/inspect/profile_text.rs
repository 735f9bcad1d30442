//! Summarizes a profile as tables, and as folded stacks. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use faasm_api::profiles::{ProfileStackView, ProfileView};
use faasm_api::stacks::StackFrameView;

use super::one_line;
use crate::out::table::micros;

/// The outermost frames of folded stacks, which keep the two kinds of time apart.
pub const RUNNING: &str = "[running]";
pub const WAITING: &str = "[waiting]";
/// Stands for the frames of a stack that has none.
const UNKNOWN: &str = "[no stack]";
/// The tables shorten longer names, as those of templates are.
const MAX_NAME_CHARS: usize = 100;
/// The least share for which an inlined function is listed.
const MIN_INLINED_PERCENT: u64 = 3;
/// With less CPU time, a profile has too few samples for exact shares.
const MIN_RELIABLE_US: u64 = 200_000;

/// Microseconds by stack, whose names are outermost first.
pub type FoldedStacks = BTreeMap<Vec<String>, u64>;

pub fn render(profile: &ProfileView, rows: usize) -> String {
    let (waiting, running): (Vec<_>, Vec<_>) = profile.stacks.iter().partition(|it| it.waiting);
    let cpu_us = total(&running);
    let wait_us = total(&waiting);
    if cpu_us + wait_us == 0 {
        return "No samples: no selected call ran or waited for more than a few milliseconds.\n"
            .to_owned();
    }
    let mut text = format!(
        "CPU time: {}. Waiting: {}. Both are summed over all threads.\n",
        micros(cpu_us),
        micros(wait_us)
    );
    if (1..MIN_RELIABLE_US).contains(&cpu_us) {
        text.push_str("There are few samples of CPU time, so its shares are rough.\n");
    }
    text += &functions(profile, &running, rows);
    let lines = ranking(&running, |stack| hot_line(profile, stack));
    text += &table("   CPU  LINE", &lines, cpu_us, rows);
    let waits = ranking(&waiting, |stack| Some(wait_site(profile, stack)));
    text + &table("  WAIT  WHERE", &waits, wait_us, rows)
}

/// Like `perf report`, this charges inlined code to the function that contains it. The time of C
/// code that Python has called is charged to the Python function.
fn functions(profile: &ProfileView, running: &[&ProfileStackView], rows: usize) -> String {
    let mut inclusive: HashMap<String, u64> = HashMap::new();
    for stack in running {
        for name in profile.frames_of(stack).map(function_name).collect::<BTreeSet<_>>() {
            *inclusive.entry(name).or_default() += stack.microseconds;
        }
    }
    let own = ranking(running, |stack| Some(charged_function(profile, stack)));
    if own.is_empty() {
        return String::new();
    }
    let whole = total(running);
    let mut text = "\n  SELF   TOTAL  FUNCTION\n".to_owned();
    let inlined = ranking(running, |stack| {
        Some((charged_function(profile, stack), inlined_callee(profile, stack)?))
    });
    for (name, own_us) in own.into_iter().take(rows) {
        let total_us = inclusive.get(&name).copied().unwrap_or(own_us);
        let shares = format!("{}  {}", share(own_us, whole), share(total_us, whole));
        text += &format!("{shares}  {}\n", one_line(&name));
        for ((_, callee), callee_us) in inlined.iter().filter(|((caller, _), _)| *caller == name) {
            if *callee_us >= whole / 100 * MIN_INLINED_PERCENT {
                let callee_share = share(*callee_us, whole);
                text += &format!("{:17}{callee_share} inlined from {}\n", "", one_line(callee));
            }
        }
    }
    text
}

fn charged_function(profile: &ProfileView, stack: &ProfileStackView) -> String {
    let mut frames = profile.frames_of(stack);
    let python = frames.clone().find(|frame| frame.is_python());
    let frame = python.or_else(|| frames.find(|frame| !frame.is_inlined()));
    frame.map_or(UNKNOWN.to_owned(), function_name)
}

/// The inlined function that the charged one has called. Another compiler might not have inlined
/// it, so its profile would list it.
fn inlined_callee(profile: &ProfileView, stack: &ProfileStackView) -> Option<String> {
    let frames = profile.frames_of(stack);
    if frames.clone().any(|frame| frame.is_python()) {
        return None;
    }
    frames.take_while(|frame| frame.is_inlined()).last().map(function_name)
}

/// The line that a sample has interrupted. If its function has no lines, that of a caller would
/// suggest that the caller is slow.
fn hot_line(profile: &ProfileView, stack: &ProfileStackView) -> Option<String> {
    let mut frames = profile.frames_of(stack);
    let frame = frames.clone().find(|frame| frame.is_python()).or_else(|| frames.next())?;
    Some(format!("{} in {}", frame.location()?, shortened(&frame.function)))
}

/// The function that has blocked, and the innermost caller that has a line.
fn wait_site(profile: &ProfileView, stack: &ProfileStackView) -> String {
    let frames: Vec<_> = profile.frames_of(stack).collect();
    let Some(caller) = frames.iter().position(|frame| frame.file.is_some()) else {
        let names: Vec<_> = frames.iter().take(4).map(|frame| shortened(&frame.function)).collect();
        return if names.is_empty() { UNKNOWN.to_owned() } else { names.join(" < ") };
    };
    let place = format!(
        "{} ({})",
        shortened(&frames[caller].function),
        frames[caller].location().unwrap_or_default()
    );
    let callees = &frames[..caller];
    match callees.first().filter(|frame| frame.is_host()).or(callees.last()) {
        Some(callee) => format!("{} < {place}", shortened(&callee.function)),
        None => place,
    }
}

/// Python has many functions of the same name, such as `<module>` and `__init__`.
fn function_name(frame: &StackFrameView) -> String {
    shortened(&qualified_name(frame))
}

fn qualified_name(frame: &StackFrameView) -> String {
    match frame.file.as_deref().filter(|_| frame.is_python()) {
        Some(file) => format!("{} ({})", frame.function, file.rsplit('/').next().unwrap_or(file)),
        None => frame.function.clone(),
    }
}

fn shortened(name: &str) -> String {
    match name.char_indices().nth(MAX_NAME_CHARS) {
        Some((end, _)) => format!("{}...", &name[..end]),
        None => name.to_owned(),
    }
}

fn total(stacks: &[&ProfileStackView]) -> u64 {
    stacks.iter().map(|stack| stack.microseconds).sum()
}

/// Sums the time by a label, and returns the largest sum first.
fn ranking<Label: Ord>(
    stacks: &[&ProfileStackView],
    label: impl Fn(&ProfileStackView) -> Option<Label>,
) -> Vec<(Label, u64)> {
    let mut sums: BTreeMap<Label, u64> = BTreeMap::new();
    for stack in stacks {
        if let Some(label) = label(stack) {
            *sums.entry(label).or_default() += stack.microseconds;
        }
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, microseconds)| Reverse(*microseconds));
    sums
}

fn table(heading: &str, rows: &[(String, u64)], whole: u64, limit: usize) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let line =
        |(label, part): &(String, u64)| format!("{}  {}\n", share(*part, whole), one_line(label));
    format!("\n{heading}\n{}", rows.iter().take(limit).map(line).collect::<String>())
}

fn share(part: u64, whole: u64) -> String {
    format!("{:5.1}%", 100.0 * part as f64 / whole.max(1) as f64)
}

pub fn folded(profile: &ProfileView) -> FoldedStacks {
    let mut folded = FoldedStacks::new();
    for stack in &profile.stacks {
        let kind = if stack.waiting { WAITING } else { RUNNING };
        let names = profile.frames_of(stack).rev().map(qualified_name);
        let names = [kind.to_owned(), stack.function.clone()].into_iter().chain(names);
        *folded.entry(names.map(|name| one_line(&name)).collect()).or_default() +=
            stack.microseconds;
    }
    folded
}

/// The input format of flamegraph.pl, inferno and speedscope.
pub fn folded_text(stacks: &FoldedStacks) -> String {
    let line = |(names, microseconds): (&Vec<String>, &u64)| {
        let names: Vec<_> = names.iter().map(|name| name.replace(';', ",")).collect();
        format!("{} {microseconds}\n", names.join(";"))
    };
    stacks.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inlined_code_is_charged_to_its_function_and_listed_below_it() {
        let frames = [("compare", "inlined"), ("sort", "inlined"), ("main", "compiled")];
        let frames = frames.map(|(function, kind)| StackFrameView {
            function: function.to_owned(),
            file: None,
            line: None,
            kind: kind.to_owned(),
        });
        let stacks = [(vec![0, 1, 2], 500), (vec![1, 2], 200), (vec![0, 2], 10), (vec![2], 290)];
        let stacks = stacks.map(|(frames, milliseconds)| ProfileStackView {
            function: "alice/sort".to_owned(),
            frames,
            waiting: false,
            microseconds: milliseconds * 1000,
        });
        let profile =
            ProfileView { frames: frames.into(), stacks: stacks.into(), ..ProfileView::default() };
        let text = render(&profile, 10);
        let rows: Vec<_> = text.lines().skip(3).map(str::trim).collect();
        assert_eq!(rows, ["100.0%  100.0%  main", "70.0% inlined from sort"]);
    }
}
