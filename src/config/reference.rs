//! The settings reference that `faasm settings` prints and `docs/reference/settings.md` contains,
//! derived from the fields of [`NodeOptions`] and their doc comments.

use schemars::generate::SchemaSettings;
use serde::Serialize;
use serde_json::Value;

use super::NodeOptions;

/// One key of an options file.
#[derive(Debug, Serialize)]
pub struct SettingReference {
    /// The full path, such as `blobs.s3.bucket`.
    pub key: String,
    pub default: Option<Value>,
    /// The description, on one line.
    pub meaning: String,
}

/// All settings, ordered by key.
pub fn settings() -> Vec<SettingReference> {
    let inlined = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    let schema = inlined.into_generator().into_root_schema_for::<NodeOptions>();
    let mut found = collect_settings("", schema.as_value());
    for setting in &mut found {
        if let Some(name) = setting.key.strip_prefix("blobs.") {
            setting.meaning += &format!(" Alias: `files.{name}`.");
        }
    }
    found.sort_by(|a, b| a.key.cmp(&b.key));
    found
}

fn collect_settings(prefix: &str, table: &Value) -> Vec<SettingReference> {
    let mut found = Vec::new();
    for (name, field) in table["properties"].as_object().into_iter().flatten() {
        if field["properties"].is_object() {
            found.extend(collect_settings(&format!("{prefix}{name}."), field));
            continue;
        }
        found.push(SettingReference {
            key: format!("{prefix}{name}"),
            default: field.get("default").filter(|value| !value.is_null()).cloned(),
            meaning: field["description"].as_str().unwrap_or_default().replace('\n', " "),
        });
    }
    found
}
