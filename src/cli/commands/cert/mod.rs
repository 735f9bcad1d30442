//! `faasm cert`. The subcommands `rotate`, `ls` and `ca` use a running cluster; `init` and `issue`
//! create certificates offline, for a manually configured cluster.

mod existing_files;
mod local_ca;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use faasm_api::certs::{CertView, CertsView};
use faasm_api::times::format_timestamp;
use faasm_config::Host;
use faasm_config::units::{UnitError, parse_duration};
use faasm_net::CertificateAuthority;
use faasm_node::setup::{MemberClient, write_secret};
use faasm_terminal::hint;
use faasm_terminal::progress::Progress;
use faasm_types::id::{ClusterId, NodeId};
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::users::token;
use serde::Serialize;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::local::interrupt::InterruptSignal;
use crate::out::table::{TextTable, or_dash, yes_no};
use crate::{GlobalArgs, out};

/// Arguments of `faasm cert`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm cert ls
  faasm cert rotate
  faasm cert ca > ca.pem

`faasm cluster up`, `faasm node --bootstrap` and `--join` create certificates automatically. Use
`init` and `issue` only if you write the cluster file yourself. A node reads its certificate from
`certs` in its data directory.")]
pub struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// Create the certificate authority (CA) and admin token of a new cluster, and print the
    /// entries for its cluster file.
    #[command(after_help = "\
Example:
  faasm cert init --dir ca

The cluster file contains only the token's hash; clients authenticate with the token in admin.token.
A founding node that has ca-key.pem next to its certificate shares the CA with the cluster at
startup, which allows nodes to join and certificates to be rotated.")]
    Init {
        /// Directory for the CA certificate, the CA key and the token.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
    /// Create the certificate and key of one node.
    #[command(after_help = "\
Example:
  faasm cert issue --dir ca --node 1 --ip 10.0.0.1 --out n1/certs")]
    Issue {
        /// Directory that contains the CA.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
        /// Id of the node.
        #[arg(long, value_name = "N")]
        node: NodeId,
        /// IP addresses or DNS names of the node, separated by commas.
        #[arg(
            long,
            visible_alias = "host",
            value_name = "HOST",
            value_delimiter = ',',
            required = true
        )]
        ip: Vec<Host>,
        /// Keep the key in the output directory, for a member whose address has changed.
        #[arg(long)]
        keep_key: bool,
        /// Directory for the node's certificate and key and a copy of the CA certificate.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Issue new keys and certificates to all nodes of a running cluster, and revoke the old ones.
    #[command(after_help = "\
Examples:
  faasm cert rotate
  faasm cert rotate --authority

Rotation does not interrupt connections. A node that is down catches up when it returns, even after
the CA was replaced. --finish locks out the nodes that have not returned, and their ids; they must
join again. --authority invalidates unused join tokens and updates the CA files in a local cluster's
directory. Other clients need the new CA certificate from `faasm cert ca`.")]
    Rotate {
        /// Also replace the CA. Clients need its new certificate; see `faasm cert ca`.
        #[arg(long, conflicts_with = "finish")]
        authority: bool,
        /// Complete a CA replacement without the nodes that are down.
        #[arg(long)]
        finish: bool,
        /// How long to wait for all running nodes to switch; a plain number means seconds.
        #[arg(long, value_name = "TIME", default_value = "1m", value_parser = seconds_or_duration)]
        timeout: Duration,
    },
    /// List the certificates of a running cluster.
    #[command(after_help = "\
Example:
  faasm cert ls")]
    Ls,
    /// Print the CA certificate that clients should trust.
    #[command(after_help = "\
Example:
  faasm cert ca > ca.pem")]
    Ca,
}

#[derive(Debug, Serialize)]
struct InitView {
    cluster: String,
    admin_token_hash: String,
    dir: PathBuf,
}

#[derive(Debug, Serialize)]
struct IssueView {
    node: String,
    dir: PathBuf,
}

fn seconds_or_duration(text: &str) -> Result<Duration, UnitError> {
    let seconds = text.parse::<u32>().map(|seconds| Duration::from_secs(seconds.into()));
    seconds.or_else(|_| parse_duration(text))
}

pub fn run(globals: &GlobalArgs, args: &CertArgs) -> CliResult<()> {
    match &args.command {
        CertCommand::Init { dir } => init(globals, dir),
        CertCommand::Issue { dir, node, ip, keep_key, out } => {
            if *keep_key {
                reissue(dir, *node, ip, out)?
            } else {
                issue(dir, *node, ip, out)?
            }
            let view = IssueView { node: node.to_string(), dir: out.clone() };
            let text = format!("Created the certificate of {node} in {}", out.display());
            out::report(globals, &view, text)
        }
        CertCommand::Rotate { authority, finish, timeout } => {
            rotate(globals, *authority, *finish, *timeout)
        }
        CertCommand::Ls => {
            let view = ClusterClient::find(globals)?.certs()?;
            out::report(globals, &view, listing(&view))
        }
        CertCommand::Ca => {
            let pem = ClusterClient::find(globals)?.ca_certs()?;
            out::line(String::from_utf8_lossy(&pem).trim_end())
        }
    }
}

fn init(globals: &GlobalArgs, dir: &Path) -> CliResult<()> {
    let cluster = ClusterId::random();
    existing_files::check_init(dir)?;
    create_authority(cluster, dir)?;
    let token = token::generate();
    write_secret(&dir.join("admin.token"), &token)?;
    let hash = TokenHash::of(&token).to_string();
    let text = format!(
        "Created the CA of cluster {cluster} in {0} and the admin token in \
         {0}/admin.token. Add these lines to the cluster file:\n\
         id = \"{cluster}\"\n\
         admin_token_hash = \"{hash}\"",
        dir.display()
    );
    let view =
        InitView { cluster: cluster.to_string(), admin_token_hash: hash, dir: dir.to_owned() };
    out::report(globals, &view, text)
}

/// How often to check the progress of a rotation.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn rotate(globals: &GlobalArgs, new_ca: bool, finish: bool, timeout: Duration) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let rotated = client.rotate_certs(new_ca, finish)?;
    // Save the certificate first, because the wait below may be interrupted.
    local_ca::save_certificate(globals, &client)?;
    let deadline = Instant::now() + timeout;
    let interrupt = InterruptSignal::watch()?;
    let progress = Progress::step("replacing certificates");
    loop {
        let view = client.certs()?;
        let pending = pending_nodes(&view, rotated.generation);
        if pending.is_empty() {
            let ca_message = local_ca::save_certificate_and_key(globals, &client)?;
            let mut text = done_text(&view, rotated.generation);
            if new_ca {
                text += "\nUnused join tokens are no longer valid\n";
                text += &hint::complete_commands(&ca_message);
            }
            return out::report(globals, &view, text);
        }
        progress.set_text(format!("waiting for new certificates on {}", pending.join(", ")));
        if Instant::now() >= deadline || interrupt.wait(POLL_INTERVAL) {
            return Err(CliError::local(format!(
                "still waiting for new certificates on {}; the rotation continues in the \
                 background, and `faasm cert ls` shows its progress",
                pending.join(", ")
            )));
        }
    }
}

/// Returns the running nodes that do not present a certificate of this generation yet, or that
/// still have an older key registered.
fn pending_nodes(view: &CertsView, generation: u64) -> Vec<String> {
    let is_rotated = |node: &CertView| {
        let newest = node.generation.is_some_and(|shown| shown >= generation);
        newest && node.key.as_ref().is_some_and(|key| node.registered == [key.clone()])
    };
    let pending = view.nodes.iter().filter(|node| node.live && !is_rotated(node));
    pending.map(|node| node.node.clone()).collect()
}

fn done_text(view: &CertsView, generation: u64) -> String {
    let down: Vec<&str> =
        view.nodes.iter().filter(|node| !node.live).map(|node| node.node.as_str()).collect();
    let mut text = format!("All running nodes use certificates of generation {generation}");
    if !down.is_empty() {
        text += &format!("; {} will switch after restarting", down.join(", "));
    }
    if view.replacing && !down.is_empty() {
        text += ", and the previous CA remains trusted until then";
    }
    text
}

fn listing(view: &CertsView) -> String {
    let mut table = TextTable::new(&["NODE", "LIVE", "GENERATION", "ISSUED", "KEY", "REGISTERED"]);
    for node in &view.nodes {
        let (live, generation) = (yes_no(node.live), or_dash(node.generation));
        let issued = or_dash(node.issued_ms.filter(|ms| *ms > 0).map(|ms| format_time(ms / 1000)));
        let key = or_dash(node.key.as_ref());
        table.row(&[&node.node, &live, &generation, &issued, &key, &node.registered.join(" ")]);
    }
    let authority = match (view.generation, view.replacing) {
        (0, _) => "The cluster does not hold the key of its CA".to_owned(),
        (generation, false) => format!("CA: generation {generation}"),
        (generation, true) => {
            format!("CA: generation {generation}; the previous CA is still trusted")
        }
    };
    format!("{table}\n\n{authority}")
}

/// Formats Unix time in UTC, as in `2026-01-31T12:00:00Z`.
fn format_time(seconds: u64) -> String {
    format!("{:.19}Z", format_timestamp(seconds.saturating_mul(1_000_000_000)))
}

/// Creates a cluster's CA in `dir`, which must not contain one.
fn create_authority(cluster: ClusterId, dir: &Path) -> CliResult<()> {
    CertificateAuthority::create(cluster).and_then(|ca| ca.save(dir)).map_err(CliError::local)
}

/// Issues a node certificate into `out`, signed by the CA in `dir`.
pub fn issue(dir: &Path, node: NodeId, hosts: &[Host], out: &Path) -> CliResult<()> {
    let authority = CertificateAuthority::load(dir).map_err(CliError::local)?;
    existing_files::check_issue(out, authority.cluster())?;
    authority.issue(node, hosts).and_then(|identity| identity.save(out)).map_err(CliError::local)
}

/// Replaces the certificate in `out`. The key stays, because the cluster accepts no other.
fn reissue(dir: &Path, node: NodeId, hosts: &[Host], out: &Path) -> CliResult<()> {
    let authority = CertificateAuthority::load(dir).map_err(CliError::local)?;
    let mut identity = faasm_net::NodeIdentity::load(out).map_err(CliError::local)?;
    let current = identity.presented_cert().map_err(CliError::local)?;
    if (current.name.node, current.name.cluster) != (node, authority.cluster()) {
        let (out, name) = (out.display(), current.name);
        return Err(CliError::usage(format!(
            "{out} holds the key of {name}, not that of {node} in the cluster of this CA"
        )));
    }
    let authority = authority.with_generation(current.stamp.generation);
    identity.cert_pem = authority.reissue(&identity, hosts).map_err(CliError::local)?;
    identity.save(out).map_err(CliError::local)
}

#[cfg(test)]
mod tests {
    use faasm_net::NodeIdentity;

    use super::*;

    fn view(node: &str, live: bool, generation: u64, registered: &[&str]) -> CertView {
        CertView {
            node: node.into(),
            live,
            generation: Some(generation),
            issued_ms: Some(1_000_000_000_000),
            key: Some("aa".into()),
            registered: registered.iter().map(|key| (*key).to_owned()).collect(),
        }
    }

    #[test]
    fn a_rotation_waits_for_running_nodes_with_old_keys() {
        let nodes = vec![
            view("n1", true, 2, &["aa"]),
            view("n2", true, 1, &["aa"]),
            view("n3", true, 2, &["bb", "aa"]),
            view("n4", false, 1, &["aa"]),
        ];
        let certs = CertsView { generation: 2, replacing: false, nodes };
        assert_eq!(pending_nodes(&certs, 2), ["n2", "n3"]);
    }

    #[test]
    fn certificates_are_a_table() {
        let nodes = vec![view("n1", true, 2, &["aa"])];
        let text = listing(&CertsView { generation: 2, replacing: true, nodes });
        let expected = "\
NODE  LIVE  GENERATION  ISSUED                KEY  REGISTERED
n1    yes   2           2001-09-09T01:46:40Z  aa   aa

CA: generation 2; the previous CA is still trusted";
        assert_eq!(text, expected);
        assert_eq!(format_time(951_827_696), "2000-02-29T12:34:56Z");
    }

    #[test]
    fn an_issued_identity_can_be_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, node) = (dir.path().join("ca"), dir.path().join("n1/certs"));
        create_authority(ClusterId::random(), &ca).unwrap();
        issue(&ca, NodeId(1), &["127.0.0.1".parse().unwrap()], &node).unwrap();
        assert!(NodeIdentity::load(&node).is_ok());
        let error = create_authority(ClusterId::random(), &ca).unwrap_err();
        assert!(error.message.contains("exists"), "{error}");
        let none = dir.path().join("none");
        assert!(issue(&none, NodeId(1), &[], &node).is_err());
    }
}
