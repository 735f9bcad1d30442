//! The command line in pipes, in scripts and on a terminal.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::{CLUSTER, err, ok, out, shell, upload_guests};

/// Returns the output of a command line on a terminal.
fn on_terminal(line: &str) -> String {
    let line = shlex::try_quote(line).expect("no NUL");
    out(&shell(&format!("unset NO_COLOR CLICOLOR; TERM=xterm script -qec {line} /dev/null")))
}

#[test]
fn piped_stdin_is_the_input() {
    upload_guests(&["echo"]);
    for (script, expected) in [
        ("printf quick | faasm invoke alice/echo", "quick"),
        ("(sleep 2.5; printf slow) | timeout 60 faasm invoke alice/echo", "slow"),
        ("f() { faasm invoke alice/echo; :; }; printf wrapped | f", "wrapped"),
        ("f() { faasm invoke alice/echo; :; }; head -c 3000000 /dev/zero | f | wc -c", "3000000\n"),
        ("faasm invoke alice/echo < LICENSE | cmp - LICENSE && printf same", "same"),
        ("printf piped | faasm invoke alice/echo --input typed", "typed"),
    ] {
        let output = shell(script);
        assert_eq!(out(&output), expected, "{script}: {}", err(&output));
    }
}

#[test]
fn the_stdin_of_a_script_neither_blocks_a_call_nor_is_consumed() {
    upload_guests(&["echo", "sleep"]);
    let mut command = CLUSTER.command(&["invoke", "alice/echo", "--timeout", "20s"]);
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let _open = child.stdin.take();
    let output = child.wait_with_output().expect("the process should exit");
    assert!(output.status.success() && err(&output).contains("no input"), "{}", err(&output));

    let each = "while read -r x; do faasm invoke alice/sleep -- $x; done";
    assert_eq!(out(&shell(&format!("seq 3 | {each}"))), "123");
    assert_eq!(out(&shell(&format!("f=$(mktemp); seq 3 >$f; {each} <$f; rm $f"))), "123");
}

#[test]
fn logs_are_shown_with_the_call_id_and_a_hint_for_the_rest() {
    upload_guests(&["prints_slowly"]);
    let output = CLUSTER.faasm(&["invoke", "alice/prints_slowly", "--", "0"]);
    let message = err(&output);
    assert_eq!((output.status.code(), out(&output).as_str()), (Some(7), ""), "{message}");
    let call = message.lines().next().and_then(|line| line.strip_prefix("faasm: call ")).unwrap();
    assert!(message.contains("\nbefore\nafter\nfaasm: returned 7 on n1"), "{message}");
    assert!(message.contains(&format!("`faasm status {call}`")), "{message}");
}

#[test]
fn logs_can_be_read_and_followed_while_the_call_runs() {
    upload_guests(&["prints_slowly"]);
    let mut invoke = CLUSTER.command(&["invoke", "alice/prints_slowly", "--", "60"]);
    let mut invoke = invoke.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut message = BufReader::new(invoke.stderr.take().unwrap()).lines().map(Result::unwrap);
    let call = message.next().unwrap().replace("faasm: call ", "");
    assert_eq!(message.next().unwrap(), "before");
    let mut logs = CLUSTER.command(&["logs", "-f", &call]).stdout(Stdio::piped()).spawn().unwrap();
    let mut logged = BufReader::new(logs.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(logged.next().unwrap(), "before");
    assert_eq!(ok(&["cancel", &call]), format!("Cancelled {call}\n"));
    assert_eq!(invoke.wait().unwrap().code(), Some(123));
    assert!(logs.wait().unwrap().success());
}

#[test]
fn a_terminal_gets_progress_and_colours() {
    upload_guests(&["sleep"]);
    let shown = on_terminal("faasm invoke alice/sleep -- 2500");
    assert!(shown.contains("running on n1") && shown.ends_with("2500\r\n"), "{shown:?}");
    assert!(on_terminal("faasm cluster status").contains("\x1b[32mup"));
    assert!(on_terminal("faasm delete a/b").contains("\x1b[31m"));
    let plain = on_terminal("export NO_COLOR=1; faasm cluster status; faasm delete a/b");
    assert!(plain.contains("faasm: error: ") && !plain.contains("\x1b[0m"), "{plain:?}");
}

#[test]
fn a_guests_escape_sequences_reach_pipes_but_not_terminals() {
    const TEXT: &str = "a\x1b]0;title\x07b\x1b[2Jc\u{9b}d\x1b[31m\te";
    upload_guests(&["args"]);
    let call = ok(&["invoke", "alice/args", "--async", "--", TEXT]);
    let call = call.trim();
    CLUSTER.record(1, call, "20s");
    for path in ["state/escapes/value", "files/escapes/file"] {
        assert!(CLUSTER.request(1, &format!("PUT /v1/{path}"), TEXT.as_bytes()).status < 300);
    }
    for line in [
        format!("faasm invoke alice/args -- '{TEXT}'"),
        format!("faasm invoke alice/args --quiet -- '{TEXT}'"),
        format!("faasm mpirun -n 1 alice/args '{TEXT}'"),
        format!("faasm logs {call}"),
        format!("faasm logs -f {call}"),
        format!("faasm output {call}"),
        "faasm state get escapes/value".to_owned(),
        "faasm files cat escapes/file".to_owned(),
    ] {
        let shown = on_terminal(&line);
        assert!(shown.contains("abcd\x1b[31m\te"), "{line}: {shown:?}");
        assert!(!shown.contains("title") && !shown.contains("[2J"), "{line}: {shown:?}");
        let (_, after) = shown.rsplit_once("\x1b[31m\te").unwrap();
        assert!(after.contains("\x1b[0m"), "{line} should reset the colour: {shown:?}");
        assert!(out(&shell(&line)).contains(TEXT), "{line}");
    }
}
