//! `faasm node --temporary`: a one-node cluster that lives as long as the program that started it,
//! such as the Python client.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::embedded::EmbeddedNode;
use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::local::interrupt::InterruptSignal;
use crate::out;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts the node, prints its address and credentials as one line of JSON, and runs it until stdin
/// closes or a signal arrives.
pub fn run(web: Option<SocketAddr>) -> CliResult<()> {
    let interrupt = InterruptSignal::watch()?;
    let node = EmbeddedNode::start(web)?;
    let globals = &node.globals;
    let user = ClusterClient::find(globals)?.whoami()?.user;
    out::line(serde_json::json!({
        "url": format!("http://{}", node.address()),
        "token": globals.token,
        "user": user,
        "ca": globals.ca.as_ref().map(|ca| ca.to_string_lossy()),
        "data_dir": node.data_dir().to_string_lossy(),
    }))?;
    let stdin = std::thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    while !stdin.is_finished() && !interrupt.wait(POLL_INTERVAL) {}
    Ok(())
}
