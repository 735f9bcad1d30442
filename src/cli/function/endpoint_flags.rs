//! The upload options that make a function a web endpoint.

use clap::Args;
use faasm_api::function_config::SettingName;
use faasm_wire::calls::endpoint::OnDisconnect;
use faasm_wire::function::FunctionSettings;
use faasm_wire::function::domain;

/// The switches take an optional value, so that `faasm.toml` can set them and the command line can
/// override it.
#[derive(Debug, Default, Args)]
pub struct EndpointFlags {
    /// Serve the function as a web endpoint at /USER/NAME/ on the nodes' web listeners. It receives
    /// requests and responds as a CGI program does.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", hide_possible_values = true)]
    http: Option<bool>,
    /// Let anyone send requests to the endpoint, without a token.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", hide_possible_values = true)]
    public: Option<bool>,
    /// Also serve all requests for this host name, which an admin must have granted. Can be
    /// repeated.
    #[arg(long = "domain", value_name = "NAME", value_delimiter = ',',
          value_parser = domain::normalize)]
    domains: Vec<String>,
    /// Whether a call continues or is cancelled when the endpoint's client disconnects [default:
    /// finish for Python, otherwise cancel].
    #[arg(long, value_name = "finish|cancel")]
    on_disconnect: Option<OnDisconnect>,
}

impl EndpointFlags {
    /// Overrides the settings with the options that are set. Domains are added to the existing ones.
    pub fn apply(&self, settings: &mut FunctionSettings, unset: &mut Vec<SettingName>) {
        for (option, value) in [("http", self.http), ("public", self.public)] {
            unset.extend((value == Some(false)).then(|| SettingName::whole(option)));
        }
        if self.http == Some(false) {
            settings.public = false;
            settings.domains.clear();
            settings.on_disconnect = None;
        }
        settings.http = self.http.unwrap_or(settings.http);
        settings.public = self.public.unwrap_or(settings.public);
        settings.domains.extend_from_slice(&self.domains);
        settings.on_disconnect = self.on_disconnect.or(settings.on_disconnect);
    }
}
