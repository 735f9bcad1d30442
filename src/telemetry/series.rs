//! Metrics whose labels are names that users choose. The recorder never forgets a series, so these
//! are kept in bounded tables and rendered separately.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::time::{Duration, Instant};

/// The most functions, and the most schedules, that have their own series on one node.
pub const MAX_NAMED_SERIES: usize = 500;
/// The label value under which all further names are summed. It is not a valid name.
const OTHERS: &str = "(others)";
/// In a full table, a name that has been idle for this long yields its place.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// A user, and the name of one of their functions or schedules.
pub type SeriesKey = (String, String);

/// Running totals for at most [`MAX_NAMED_SERIES`] names, and one for all others.
#[derive(Default)]
pub struct SeriesTable<T> {
    /// Each total with the time of its last update.
    named: BTreeMap<SeriesKey, (T, Instant)>,
    others: Option<T>,
}

impl<T: Default> SeriesTable<T> {
    /// The total to which the activity of `key` is added.
    pub fn total(&mut self, key: SeriesKey, now: Instant) -> &mut T {
        if self.named.len() >= MAX_NAMED_SERIES && !self.named.contains_key(&key) {
            return self.others.get_or_insert_default();
        }
        let (total, updated) = self.named.entry(key).or_insert_with(|| (T::default(), now));
        *updated = now;
        total
    }

    /// Removes the names that no longer exist and, if the table is still full, the idle ones.
    pub fn prune(&mut self, now: Instant, exists: impl Fn(&SeriesKey) -> bool) {
        self.named.retain(|key, _| exists(key));
        if self.named.len() >= MAX_NAMED_SERIES {
            self.named.retain(|_, (_, updated)| now < *updated + IDLE_TIMEOUT);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    /// Each total with its rendered labels: `user`, and `label` for the name.
    pub fn labelled(&self, label: &str) -> Vec<(String, &T)> {
        let named =
            self.named.iter().map(|((user, name), (it, _))| (labels(user, label, name), it));
        named.chain(self.others.iter().map(|it| (labels(OTHERS, label, OTHERS), it))).collect()
    }
}

/// Renders the labels `user` and `label`.
pub fn labels(user: &str, label: &str, name: &str) -> String {
    let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    format!("user=\"{}\",{label}=\"{}\"", escape(user), escape(name))
}

/// Appends to a document in the Prometheus text format.
pub struct Exposition(pub String);

impl Exposition {
    /// Begins a metric, whose samples must follow. `kind` is its Prometheus type.
    pub fn describe(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}"));
    }

    pub fn sample(&mut self, name: impl Display, labels: impl Display, value: impl Display) {
        self.line(format_args!("{name}{{{labels}}} {value}"));
    }

    /// Appends a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.describe(name, "gauge", help);
        self.line(format_args!("{name} {value}"));
    }

    fn line(&mut self, text: impl Display) {
        writeln!(self.0, "{text}").expect("writing to a string cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> SeriesKey {
        ("alice".to_owned(), format!("f{number}"))
    }

    fn full_table(now: Instant) -> SeriesTable<usize> {
        let mut table = SeriesTable::default();
        (0..MAX_NAMED_SERIES + 7).for_each(|number| *table.total(key(number), now) += 1);
        table
    }

    #[test]
    fn names_beyond_the_limit_are_summed() {
        let table = full_table(Instant::now());
        let series = table.labelled("function");
        assert_eq!(series.len(), MAX_NAMED_SERIES + 1);
        assert_eq!(series[0], (r#"user="alice",function="f0""#.to_owned(), &1));
        assert_eq!(series[MAX_NAMED_SERIES], (labels(OTHERS, "function", OTHERS), &7));
    }

    #[test]
    fn idle_names_are_removed_only_from_a_full_table() {
        let (now, later) = (Instant::now(), Instant::now() + 2 * IDLE_TIMEOUT);
        let mut table = full_table(now);
        table.prune(later, |it| *it != key(0));
        assert_eq!(table.named.len(), MAX_NAMED_SERIES - 1);
        *table.total(key(9999), later) += 1;
        table.prune(later, |_| true);
        assert_eq!(table.named.keys().collect::<Vec<_>>(), [&key(9999)]);
    }

    #[test]
    fn label_values_are_escaped() {
        assert_eq!(labels("a\"b", "schedule", "c\\\n"), r#"user="a\"b",schedule="c\\\n""#);
    }
}
