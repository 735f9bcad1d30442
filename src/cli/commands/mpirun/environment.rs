//! Selects the environment variables that the ranks receive.

use clap::Args;

/// Variables with these prefixes are forwarded by default. The rest of the environment is not, because
/// it may contain secrets and the cluster may belong to someone else.
const FORWARDED_PREFIXES: &[&str] = &["OMP_", "ASAN_OPTIONS", "UBSAN_OPTIONS"];
/// Variables that `--genvall` omits: the node sets them, or they describe the local machine.
const LOCAL_NAMES: &[&str] = &["HOME", "HOSTNAME", "PWD", "TMPDIR", "USER"];
/// Likewise by prefix. `FAASM_` includes the access token.
const LOCAL_PREFIXES: &[&str] = &["BASH_FUNC_", "FAASM_", "MPI_LOCAL", "OMPI_", "PMI_"];

/// The options of `faasm mpirun` for the ranks' environment.
#[derive(Debug, Args)]
pub struct RankEnvironmentArgs {
    /// Set an environment variable for all ranks; NAME alone forwards its local value, if set. Can
    /// be repeated. OMP_*, ASAN_OPTIONS and UBSAN_OPTIONS are forwarded by default.
    #[arg(short = 'x', value_name = "NAME[=VALUE]")]
    variables: Vec<String>,
    /// Like -x, which takes precedence.
    #[arg(long, hide = true)]
    genv: Vec<String>,
    /// Forward the whole local environment.
    #[arg(long, overrides_with_all = ["genvall", "genvnone"])]
    genvall: bool,
    /// Forward no variables by default.
    #[arg(long, overrides_with_all = ["genvall", "genvnone"])]
    genvnone: bool,
}

impl RankEnvironmentArgs {
    /// Returns entries of the form `NAME` or `NAME=VALUE`, given the names of the local variables.
    /// A later entry overrides an earlier one.
    pub fn entries(&self, local_names: impl Iterator<Item = String>) -> Vec<String> {
        let explicit = self.genv.iter().chain(&self.variables).cloned();
        local_names.filter(|name| self.forwards(name)).chain(explicit).collect()
    }

    fn forwards(&self, name: &str) -> bool {
        if self.genvall {
            let has_local_prefix = LOCAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            return !has_local_prefix && !LOCAL_NAMES.contains(&name);
        }
        !self.genvnone && FORWARDED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct EnvironmentLine {
        #[command(flatten)]
        args: RankEnvironmentArgs,
    }

    fn entries(line: &str) -> Vec<String> {
        let local = ["OMP_NUM_THREADS", "SEED", "FAASM_TOKEN", "HOSTNAME"].map(str::to_owned);
        let words = std::iter::once("mpirun").chain(line.split_whitespace());
        EnvironmentLine::parse_from(words).args.entries(local.into_iter())
    }

    #[test]
    fn openmp_variables_are_forwarded_by_default() {
        assert_eq!(entries(""), ["OMP_NUM_THREADS"]);
        assert_eq!(entries("--genvnone -x SEED"), ["SEED"]);
    }

    #[test]
    fn the_options_of_the_sanitizers_are_forwarded_too() {
        let local = ["ASAN_OPTIONS", "ASAN_SYMBOLIZER_PATH", "UBSAN_OPTIONS"].map(str::to_owned);
        let entries = EnvironmentLine::parse_from(["mpirun"]).args.entries(local.into_iter());
        assert_eq!(entries, ["ASAN_OPTIONS", "UBSAN_OPTIONS"]);
    }

    #[test]
    fn the_whole_environment_excludes_the_token_and_what_the_node_sets() {
        assert_eq!(entries("--genvall"), ["OMP_NUM_THREADS", "SEED"]);
    }

    #[test]
    fn explicit_values_come_last() {
        assert_eq!(entries("-x A=1 --genv A=2"), ["OMP_NUM_THREADS", "A=2", "A=1"]);
    }
}
