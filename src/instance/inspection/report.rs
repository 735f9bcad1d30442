//! Stacks as text, for the errors and the logs of calls. Pure.

use std::fmt::Write;

use faasm_wire::inspection::{StackFrame, StackFrameKind};

use super::call::ThreadStack;
use super::stack::{MAX_FRAMES, is_at_text_limit};

/// The innermost frames that an error names, and the length to which it shortens each function.
const ERROR_FRAMES: usize = 5;
const ERROR_NAME_CHARS: usize = 120;
/// The longest cycle of recursive calls that is printed only once.
const MAX_CYCLE: usize = 8;
/// Fewer repetitions are printed in full.
const MIN_REPETITIONS: usize = 4;
/// A report is appended even to a log that is at its limit.
const MAX_REPORT_BYTES: usize = 64 << 10;
/// How the paths of the standard libraries start, if they have debug information.
const LIBRARY_PREFIXES: [&str; 4] = ["/rustc/", "library/", "wasisdk://", "/usr/"];
/// Likewise, the headers of the SDK's toolchain.
const TOOLCHAIN_HEADERS: &str = "/sysroot/include/";

/// Names the innermost frames, as in ` in f (a.c:3) < main (a.c:9)`. If none of those is in the
/// user's source, the first that is follows.
pub fn summary(frames: &[StackFrame]) -> String {
    let mut text = String::new();
    for frame in frames.iter().take(ERROR_FRAMES) {
        text.push_str(if text.is_empty() { " in " } else { " < " });
        text.push_str(&brief(frame));
    }
    if let Some(at) = frames.iter().position(is_in_user_source).filter(|at| *at >= ERROR_FRAMES) {
        text.push_str(if at == ERROR_FRAMES { " < " } else { " < ... < " });
        text.push_str(&brief(&frames[at]));
    }
    text
}

fn is_in_user_source(frame: &StackFrame) -> bool {
    let is_library = LIBRARY_PREFIXES.iter().any(|prefix| frame.file.starts_with(prefix));
    !frame.file.is_empty() && !is_library && !frame.file.contains(TOOLCHAIN_HEADERS)
}

fn brief(frame: &StackFrame) -> String {
    let name: String = frame.function.chars().take(ERROR_NAME_CHARS).collect();
    match frame.location().filter(|_| is_in_user_source(frame)) {
        Some(location) => format!("{name} ({location})"),
        None => name,
    }
}

/// The report of a failure. `python` is empty unless the program runs Python code.
pub fn failure(thread: u32, compiled: &[StackFrame], python: &[StackFrame]) -> String {
    let mut text = match thread {
        0 => "faasm: stack of the failure, innermost first:\n".to_owned(),
        _ => format!("faasm: stack of the failure in thread {thread}, innermost first:\n"),
    };
    write_frames(&mut text, compiled);
    if !python.is_empty() {
        text.push_str("faasm: Python's stack, innermost first:\n");
        write_frames(&mut text, python);
    }
    truncated(text)
}

/// The report of a call that has run out of time. Threads with the same stack are listed together.
pub fn timeout(threads: &[ThreadStack]) -> String {
    let is_same =
        |a: &ThreadStack, b: &ThreadStack| a.activity == b.activity && a.frames == b.frames;
    let mut text = String::new();
    for (index, stack) in threads.iter().enumerate() {
        if stack.frames.is_empty() || threads[..index].iter().any(|it| is_same(it, stack)) {
            continue;
        }
        let ids = threads.iter().filter(|it| is_same(it, stack)).map(|it| it.thread.to_string());
        let subject = match (threads.len(), ids.collect::<Vec<_>>().as_slice()) {
            (1, _) => "the call was".to_owned(),
            (_, [id]) => format!("thread {id} was"),
            (_, ids) => format!("threads {} were", ids.join(", ")),
        };
        text.push_str(&format!("faasm: at the time limit, {subject} {}:\n", stack.activity));
        write_frames(&mut text, &stack.frames);
        if text.len() > MAX_REPORT_BYTES {
            break;
        }
    }
    truncated(text)
}

fn write_frames(text: &mut String, frames: &[StackFrame]) {
    let mut at = 0;
    while at < frames.len() {
        let (cycle, repetitions) = find_cycle(&frames[at..]).unwrap_or((1, 1));
        for (number, frame) in (at..).zip(&frames[at..at + cycle]) {
            let location = frame.location().map(|it| format!(" at {it}")).unwrap_or_default();
            let note = if frame.kind == StackFrameKind::Inlined { " (inlined)" } else { "" };
            let _infallible = writeln!(text, "  #{number} {}{location}{note}", frame.function);
        }
        if repetitions > 1 {
            let what = if cycle == 1 {
                "frame repeats".to_owned()
            } else {
                format!("{cycle} frames repeat")
            };
            let _infallible =
                writeln!(text, "  ... the last {what} {} more times", repetitions - 1);
        }
        at += cycle * repetitions;
    }
    // The generated frames that a stack omits count towards the limit too.
    if frames.len() + MAX_CYCLE >= MAX_FRAMES || is_at_text_limit(frames) {
        text.push_str("  ... any further frames are omitted\n");
    }
}

/// The length of a cycle with which the frames begin, and how often it occurs.
fn find_cycle(frames: &[StackFrame]) -> Option<(usize, usize)> {
    (1..=MAX_CYCLE.min(frames.len())).find_map(|length| {
        let repetitions = frames.chunks(length).take_while(|it| *it == &frames[..length]).count();
        (repetitions >= MIN_REPETITIONS).then_some((length, repetitions))
    })
}

fn truncated(mut text: String) -> String {
    if text.len() > MAX_REPORT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_REPORT_BYTES));
        text.push_str("\n  ... the rest is omitted\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(names: &str) -> Vec<StackFrame> {
        let frame = |name: &str| {
            let (function, file) = name.split_once('@').unwrap_or((name, ""));
            StackFrame { file: file.to_owned(), line: 3, ..StackFrame::host(function) }
        };
        names.split(' ').map(frame).collect()
    }

    #[test]
    fn a_summary_reaches_the_users_source() {
        assert_eq!(summary(&frames("a b@x.c")), " in a < b (x.c:3)");
        assert_eq!(summary(&frames("a b c d e f")), " in a < b < c < d < e");
        let deep = frames("a b c d e f@/rustc/1/panic.rs main@x.rs start");
        assert_eq!(summary(&deep), " in a < b < c < d < e < ... < main (x.rs:3)");
    }

    #[test]
    fn recursion_is_printed_once() {
        let text = failure(0, &frames("leaf a b a b a b a b a b main@x.c"), &[]);
        let expected = "faasm: stack of the failure, innermost first:\n  #0 leaf\n  #1 a\n  #2 b\n  \
                        ... the last 2 frames repeat 4 more times\n  #11 main at x.c:3\n";
        assert_eq!(text, expected);
    }
}
