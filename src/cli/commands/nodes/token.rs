//! `faasm nodes token`: join tokens.

use std::time::Duration;

use faasm_api::nodes::TokenRequest;
use faasm_node::setup::MemberClient;

use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::out::table::TextTable;
use crate::{GlobalArgs, out};

pub fn create(globals: &GlobalArgs, expires: Duration, uses: u32, worker: bool) -> CliResult<()> {
    let request = TokenRequest { expires_s: expires.as_secs(), uses, worker };
    let view = ClusterClient::find(globals)?.create_join_token(&request)?;
    out::report(globals, &view, &view.token)
}

/// Lists the join tokens that are still valid.
pub fn list(globals: &GlobalArgs) -> CliResult<()> {
    let view = ClusterClient::find(globals)?.join_tokens()?;
    let mut table = TextTable::new(&["TOKEN", "USES", "EXPIRES"]);
    for token in &view.tokens {
        let seconds = token.expires_ms.saturating_sub(faasm_util::clock::now_ms()) / 1000;
        table.row(&[&token.name, &token.uses, &format!("in {seconds} s")]);
    }
    out::report(globals, &view, table)
}

pub fn revoke(globals: &GlobalArgs, name: &str) -> CliResult<()> {
    let revoked = ClusterClient::find(globals)?.revoke_join_token(name)?;
    if globals.json { out::json(&revoked) } else { Ok(()) }
}
