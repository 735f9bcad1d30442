//! Forwards the slog records of raft-rs to `tracing`.

use std::fmt::Write as _;

use slog::{Drain, KV, Level, Logger, Never, OwnedKVList, Record, Serializer, o};

pub fn logger() -> Logger {
    Logger::root(SlogBridge, o!())
}

struct SlogBridge;

impl Drain for SlogBridge {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), Never> {
        // raft-rs logs every vote and election at info level. That is useful only for debugging, so
        // info and debug records are lowered by one level.
        match record.level() {
            Level::Critical | Level::Error => tracing::error!("{}", format_record(record, values)),
            Level::Warning => tracing::warn!("{}", format_record(record, values)),
            Level::Info if tracing::enabled!(tracing::Level::DEBUG) => {
                tracing::debug!("{}", format_record(record, values));
            }
            Level::Debug | Level::Trace if tracing::enabled!(tracing::Level::TRACE) => {
                tracing::trace!("{}", format_record(record, values));
            }
            _ => {}
        }
        Ok(())
    }
}

fn format_record(record: &Record<'_>, values: &OwnedKVList) -> String {
    let mut text = SlogText(format!("{}", record.msg()));
    // Writing into a string cannot fail.
    let _ = record.kv().serialize(record, &mut text);
    let _ = values.serialize(record, &mut text);
    text.0
}

struct SlogText(String);

impl Serializer for SlogText {
    fn emit_arguments(&mut self, key: slog::Key, value: &std::fmt::Arguments<'_>) -> slog::Result {
        let _ = write!(self.0, " {key}={value}");
        Ok(())
    }
}
