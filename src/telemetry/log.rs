//! Logging to stderr, as text or JSON, with the node id on every line.

use std::fmt;
use std::io::IsTerminal;

use faasm_types::id::NodeId;
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::{Format, Full, Json, JsonFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Environment variable with the filter, as in `info,faasm::calls=debug`.
pub const FILTER_VARIABLE: &str = "FAASM_LOG";
/// Suppresses noise from libraries, such as hyper's warning about each idle client.
const DEFAULT_FILTER: &str = "info,hyper=error,quinn=error,quinn_proto=error,ractor=warn";
/// Added to every filter that does not mention raft-engine. After a crash that library warns of
/// "Corruption" when it finds the preallocated zeros or a torn write at the end of a log. It cannot
/// tell those from lost data; the Raft log and the state log check for that themselves.
const QUIET_RECOVERY: &str = "raft_engine::file_pipe_log::pipe_builder=error";

#[derive(Debug, thiserror::Error)]
#[error(
    "invalid {FILTER_VARIABLE} `{text}`: {error}; expected a filter such as info,faasm::calls=debug"
)]
pub struct InvalidLogFilter {
    text: String,
    error: tracing_subscriber::filter::ParseError,
}

/// Filters name a component as `faasm::calls`, and the target of its events is `faasm_calls`.
fn with_crate_names(filter: &str) -> String {
    filter.replace("faasm::actor", "faasm_util::actor").replace("faasm::", "faasm_")
}

/// Shows the target of a formatted event as filters name it. `prefix` precedes it in the line.
fn with_component_name(line: &str, prefix: &str, event: &Event<'_>) -> String {
    let target = format!("{prefix}{}", event.metadata().target());
    line.replacen(&target, &target.replacen("faasm_", "faasm::", 1), 1)
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Human => "human",
            Self::Json => "json",
        })
    }
}

/// Sends the process's logs to stderr. Call it once, at startup; an existing subscriber (in a test)
/// is kept. Fails if the filter is invalid.
pub fn init_log(node: NodeId, format: LogFormat) -> Result<(), InvalidLogFilter> {
    let filter = match std::env::var(FILTER_VARIABLE) {
        Ok(text) => EnvFilter::try_new(with_crate_names(&text))
            .map_err(|error| InvalidLogFilter { text, error })?,
        Err(_) => EnvFilter::new(DEFAULT_FILTER),
    };
    let filter = match QUIET_RECOVERY.parse() {
        Ok(quiet) if !filter.to_string().contains("raft_engine") => filter.add_directive(quiet),
        _ => filter,
    };
    // A failed write would be reported to stderr too, which panics if the log file cannot grow.
    let base = tracing_subscriber::fmt().log_internal_errors(false);
    let base = base.with_env_filter(filter).with_writer(std::io::stderr);
    // An error means that another subscriber is already installed.
    let _kept = match format {
        LogFormat::Human => base
            .with_ansi(wants_colour(std::io::stderr().is_terminal()))
            .event_format(HumanLine { node, inner: Format::default() })
            .try_init(),
        LogFormat::Json => base
            .fmt_fields(JsonFields::new())
            .event_format(JsonLine { node, inner: Format::default().json().flatten_event(true) })
            .try_init(),
    };
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Logs a panic like any other event, with the node id and in the configured format.
fn log_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("no message");
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let backtrace = std::backtrace::Backtrace::capture();
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or_default();
    tracing::error!(place, thread, %backtrace, "panic: {message}");
}

/// The standard text format, prefixed with the node id.
struct HumanLine {
    node: NodeId,
    inner: Format<Full>,
}

impl<S, N> FormatEvent<S, N> for HumanLine
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::with_capacity(256);
        let inner = self.inner.clone().with_ansi(writer.has_ansi_escapes());
        inner.format_event(context, Writer::new(&mut line), event)?;
        write!(writer, "{} {}", self.node, with_component_name(&line, "", event))
    }
}

/// The standard JSON format, with the node id as the first field.
struct JsonLine {
    node: NodeId,
    inner: Format<Json>,
}

impl<S, N> FormatEvent<S, N> for JsonLine
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::with_capacity(256);
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        let line = with_component_name(&line, r#""target":""#, event);
        let rest = line.strip_prefix('{').unwrap_or(&line);
        write!(writer, "{{\"node\":\"{}\",{rest}", self.node)
    }
}

/// Whether a stream gets colours, by `NO_COLOR`, `CLICOLOR_FORCE`, `CLICOLOR` and `TERM`.
pub fn wants_colour(is_terminal: bool) -> bool {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    let is_forced = !variable("CLICOLOR_FORCE").is_empty() && variable("CLICOLOR_FORCE") != "0";
    let is_able = is_terminal && variable("TERM") != "dumb" && variable("CLICOLOR") != "0";
    variable("NO_COLOR").is_empty() && (is_forced || is_able)
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedLogOutput(Arc<Mutex<Vec<u8>>>);

    impl io::Write for CapturedLogOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl CapturedLogOutput {
        fn text(&self) -> String {
            String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
        }
    }

    fn emit_events() {
        let span = tracing::info_span!("invoke", function = "a/b");
        span.in_scope(|| tracing::info!(call = 7, "it \"runs\""));
        tracing::warn!("outside");
    }

    #[test]
    fn a_human_line_begins_with_the_node() {
        let kept = CapturedLogOutput::default();
        let out = kept.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(move || out.clone())
            .event_format(HumanLine { node: NodeId(3), inner: Format::default() })
            .finish();
        tracing::subscriber::with_default(subscriber, emit_events);
        let text = kept.text();
        assert_eq!(text.lines().count(), 2);
        assert!(text.lines().all(|line| line.starts_with("n3 ")), "{text}");
        assert!(text.contains("function=\"a/b\""), "{text}");
    }

    #[test]
    fn filters_and_lines_name_a_component_without_its_crate() {
        let captured = CapturedLogOutput::default();
        let out = captured.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(with_crate_names("error,faasm::telemetry=warn"))
            .with_ansi(false)
            .with_writer(move || out.clone())
            .event_format(HumanLine { node: NodeId(3), inner: Format::default() })
            .finish();
        tracing::subscriber::with_default(subscriber, emit_events);
        let text = captured.text();
        assert_eq!(text.lines().count(), 1, "{text}");
        assert!(text.ends_with(" faasm::telemetry::log::tests: outside\n"), "{text}");
    }

    #[test]
    fn a_json_line_is_an_object_with_the_node() {
        let kept = CapturedLogOutput::default();
        let out = kept.clone();
        let inner = Format::default().json().flatten_event(true);
        let subscriber = tracing_subscriber::fmt()
            .fmt_fields(JsonFields::new())
            .with_writer(move || out.clone())
            .event_format(JsonLine { node: NodeId(3), inner })
            .finish();
        tracing::subscriber::with_default(subscriber, emit_events);
        for line in kept.text().lines() {
            let value: serde_json::Value = serde_json::from_str(line).unwrap();
            assert_eq!(value["node"], "n3", "{line}");
            assert!(value["message"].is_string(), "{line}");
        }
        assert_eq!(kept.text().lines().count(), 2);
    }
}
