//! The change to a function's configuration that an upload or a `PATCH` requests.

use faasm_api::function_config::{FunctionConfig, SettingName};
use faasm_api::query::{self, QueryError};
use faasm_handles::ComponentError;
use faasm_wire::function::{FunctionLimits, FunctionSettings};
use serde_json::Value;

use crate::error::{DeployError, SettingsError};
use crate::parameters;

/// The limits of `preset=mpi`, which are comparable to those of a native process.
const MPI_LIMITS: FunctionLimits = FunctionLimits {
    memory: 4 << 30,
    run_ms: 24 * 3_600_000,
    output: 1 << 30,
    log: 64 << 20,
    instances: 10_000,
};

/// The parameters of a `PATCH`. The others of an upload concern its module or its project.
const PATCH_PARAMETERS: &str = "memory, run_time, output, log, instances, threads, policy, \
                                retries, pin, http, public, domain, snapshot, unset, on_disconnect, \
                                cpus, reserve_memory, actor";

/// A validated change, which can be applied to any version.
#[derive(Default)]
pub struct ConfigChange {
    parameters: Vec<(String, String)>,
    /// The fields of the settings header.
    fields: serde_json::Map<String, Value>,
    has_mpi_preset: bool,
    pub(crate) keeps_settings: bool,
    /// Whether an upload that keeps settings adds no version if it equals the current one.
    pub(crate) is_only_if_changed: bool,
    pub(crate) unset: Vec<SettingName>,
    /// The settings that come from a project's manifest, if the request is from a project.
    pub(crate) declared: Option<Vec<SettingName>>,
    /// The result of applying the change to the defaults.
    pub(crate) alone: FunctionConfig,
}

impl ConfigChange {
    pub fn parse_patch(query: Option<&str>, header: Option<&[u8]>) -> Result<Self, SettingsError> {
        for (name, _) in query::parse(query)? {
            if !PATCH_PARAMETERS.split(", ").any(|allowed| allowed == name) {
                return Err(QueryError::Unknown(name, PATCH_PARAMETERS.into()).into());
            }
        }
        Self::parse(query, header)
    }

    /// Parses the query string of an upload, and the JSON of its settings header.
    pub fn parse(query: Option<&str>, header: Option<&[u8]>) -> Result<Self, SettingsError> {
        let mut change = Self { parameters: query::parse(query)?, ..Self::default() };
        for (name, value) in &change.parameters {
            let setting =
                || value.parse::<SettingName>().map_err(|why| QueryError::invalid(name, why));
            match name.as_str() {
                "keep_settings" => change.keeps_settings = query::parse_bool(name, value)?,
                "if_changed" => change.is_only_if_changed = query::parse_bool(name, value)?,
                "unset" => change.unset.push(setting()?),
                "declared" if value.is_empty() => drop(change.declared.get_or_insert_default()),
                "declared" => change.declared.get_or_insert_default().push(setting()?),
                "preset" if value.eq_ignore_ascii_case("mpi") => change.has_mpi_preset = true,
                "preset" => return Err(QueryError::invalid(name, "expected mpi").into()),
                _ => {}
            }
        }
        change.declared = change.declared.take().map(SettingName::abbreviate);
        // The parsed settings cannot tell a field that is `false` from one that is absent.
        let settings = parameters::parse_settings(header)?;
        let header = header.and_then(|text| serde_json::from_slice(text).ok());
        change.fields = header.unwrap_or_else(|| to_fields(&settings));
        change.alone = change.apply_without(FunctionConfig::default(), &[])?;
        Ok(change)
    }

    /// Applies the change to a configuration, of which `was_declared` came from a manifest. Settings
    /// are unset before others are set, so a request can replace a list.
    pub(crate) fn apply(
        &self,
        config: FunctionConfig,
        was_declared: &[String],
    ) -> Result<FunctionConfig, DeployError> {
        let names =
            was_declared.iter().filter(|_| self.declared.is_some()).map(|name| name.parse());
        let names: Vec<SettingName> =
            names.collect::<Result<_, _>>().map_err(ComponentError::internal)?;
        Ok(self.apply_without(config, &names)?)
    }

    fn apply_without(
        &self,
        mut config: FunctionConfig,
        dropped: &[SettingName],
    ) -> Result<FunctionConfig, SettingsError> {
        let was_endpoint = config.settings.http;
        dropped.iter().chain(&self.unset).for_each(|name| config.unset(name));
        // A variable has one source, so setting it replaces a secret of that name, and vice versa.
        for setting in self.alone.customized() {
            let sources = ["env", "secret", "use-secret"];
            if let Some(item) = setting.name.item.filter(|_| sources.contains(&setting.name.option))
            {
                sources.iter().for_each(|source| config.unset(&SettingName::item(source, &item)));
            }
        }
        if self.has_mpi_preset {
            apply_mpi_preset(&mut config.limits);
        }
        parameters::apply_limits(&self.parameters, &mut config)?;
        config.settings = self.merge_fields(&config.settings)?;
        parameters::apply_settings(&self.parameters, &mut config.settings)?;
        let settings = &mut config.settings;
        if was_endpoint && !settings.http {
            settings.public = self.alone.settings.public;
            settings.on_disconnect = self.alone.settings.on_disconnect;
            settings.domains.clone_from(&self.alone.settings.domains);
        }
        Ok(config)
    }

    /// Variables, network rules and domains are added. Any other field is replaced.
    fn merge_fields(&self, settings: &FunctionSettings) -> Result<FunctionSettings, SettingsError> {
        let mut merged = to_fields(settings);
        for (name, value) in self.fields.clone() {
            match (merged.get_mut(&name), value) {
                (Some(Value::Object(old)), Value::Object(new)) => old.extend(new),
                (Some(Value::Array(old)), Value::Array(new)) if name != "retry_on" => {
                    let added: Vec<_> = new.into_iter().filter(|new| !old.contains(new)).collect();
                    old.extend(added);
                }
                (_, value) => drop(merged.insert(name, value)),
            }
        }
        FunctionSettings::from_request(&Value::Object(merged).to_string())
            .map_err(SettingsError::Merged)
    }
}

fn to_fields(settings: &FunctionSettings) -> serde_json::Map<String, Value> {
    serde_json::from_str(&settings.to_json()).expect("settings are a JSON object")
}

/// Raises the limits that have their defaults.
fn apply_mpi_preset(limits: &mut FunctionLimits) {
    let default = FunctionLimits::default();
    for (limit, default, preset) in [
        (&mut limits.memory, default.memory, MPI_LIMITS.memory),
        (&mut limits.run_ms, default.run_ms, MPI_LIMITS.run_ms),
        (&mut limits.output, default.output, MPI_LIMITS.output),
        (&mut limits.log, default.log, MPI_LIMITS.log),
    ] {
        if *limit == default {
            *limit = preset;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(query: &str, header: &str) -> ConfigChange {
        ConfigChange::parse(Some(query), Some(header.as_bytes())).unwrap()
    }

    fn base() -> FunctionConfig {
        let header = r#"{"environment":{"A":"1"},"secrets":{"B":"2"},"network":["a.org:443"]}"#;
        change("memory=64MiB&retries=2&http&public&domain=a.org", header).alone
    }

    fn dropped(query: &str, header: &str, was_declared: &[&str]) -> Vec<String> {
        let was_declared: Vec<_> = was_declared.iter().map(ToString::to_string).collect();
        base().absent_from(&change(query, header).apply(base(), &was_declared).unwrap())
    }

    #[test]
    fn a_change_keeps_what_it_does_not_name() {
        let header = r#"{"environment":{"C":"3"},"network":["a.org:443","b.org:443"]}"#;
        let config = change("retries=3", header).apply(base(), &[]).unwrap();
        assert!(base().absent_from(&config).is_empty());
        assert_eq!(config.absent_from(&base()), ["env C", "net b.org:443"]);
        assert_eq!((config.options.retries, config.settings.network.len()), (3, 2));
        assert_eq!(config.settings.secrets["B"], "2");
    }

    #[test]
    fn every_way_of_turning_a_switch_off_works() {
        assert_eq!(dropped("unset=public", "{}", &[]), ["public"]);
        assert_eq!(dropped("public=false", "{}", &[]), ["public"]);
        assert_eq!(dropped("", r#"{"public":false}"#, &[]), ["public"]);
        assert_eq!(dropped("unset=http", "{}", &[]), ["http", "public", "domain a.org"]);
    }

    #[test]
    fn a_variable_replaces_a_secret_of_the_same_name() {
        assert_eq!(dropped("", r#"{"environment":{"B":"3"}}"#, &[]), ["secret B"]);
    }

    #[test]
    fn only_a_manifest_drops_what_a_manifest_declared() {
        let declared = ["http", "public", "env=A"];
        assert_eq!(dropped("declared=http&http", "{}", &declared), ["public", "env A"]);
        assert!(dropped("", "{}", &declared).is_empty());
    }

    #[test]
    fn the_mpi_preset_yields_to_customized_limits() {
        assert_eq!(change("preset=mpi", "{}").alone.limits, MPI_LIMITS);
        let limits = change("preset=mpi&log=0", "{}").apply(base(), &[]).unwrap().limits;
        assert_eq!(limits, FunctionLimits { memory: 64 << 20, log: 0, ..MPI_LIMITS });
    }
}
