//! `faasm user`: users, their limits and tokens.

use std::time::Duration;

use clap::{Args, Subcommand};
use faasm_api::calls::DeletedView;
use faasm_api::users::{NewTokenView, UserView, WhoamiView};
use faasm_config::units::{parse_duration, parse_size};
use faasm_types::id::Name;
use faasm_util::clock::now_ms;
use faasm_wire::users::{UserQuotas, UserRole};

use crate::client::{ClusterClient, TokenOptions, UserOptions};
use crate::exit::CliResult;
use crate::out::table::{TextTable, or_dash, size};
use crate::{GlobalArgs, out};

/// Arguments of `faasm user`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm user add alice --functions 20 --running 100
  faasm user token alice --label laptop --expires 30d
  faasm user ls
  faasm user rm alice

Until the first user is added, a cluster on loopback treats every request as the admin's. After
that, every request needs a token. All subcommands except `whoami` require the admin role.")]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCliCommand,
}

#[derive(Debug, Subcommand)]
enum UserCliCommand {
    /// Create a user and print its first token, which is shown only once.
    #[command(after_help = "\
Example:
  faasm user add alice --functions 20 --bytes 100MiB --running 100 --requests 50")]
    Add(PutArgs),
    /// Change a user's role or limits; omitted options keep their values.
    #[command(after_help = "\
Examples:
  faasm user set alice --running 200 --requests 0
  faasm user set alice --domain hooks.example.org")]
    Set(PutArgs),
    /// Remove a user with its tokens and functions, and cancel its calls.
    #[command(after_help = "\
Example:
  faasm user rm alice")]
    Rm {
        /// Name of the user.
        #[arg(value_parser = Name::new)]
        name: Name,
    },
    /// Create or revoke tokens; a revocation takes effect on all nodes immediately.
    #[command(after_help = "\
Examples:
  faasm user token alice --label laptop --expires 30d
  faasm user token alice --invoke alice/hook --label webhook
  faasm user token admin --read-only --label prometheus
  faasm user token alice --revoke 0123456789ab")]
    Token(TokenArgs),
    /// List users with their limits and tokens.
    #[command(after_help = "\
Example:
  faasm user ls")]
    Ls,
    /// Show the user that the current token belongs to.
    #[command(after_help = "\
Example:
  faasm user whoami")]
    Whoami,
}

/// A user and its limits; 0 means unlimited.
#[derive(Debug, Args)]
struct PutArgs {
    /// Name of the user.
    #[arg(value_parser = Name::new)]
    name: Name,
    /// Role: `user` (access to its own functions and calls) or `admin` (full access).
    #[arg(long, value_name = "ROLE")]
    role: Option<UserRole>,
    /// Maximum number of functions; 0 means unlimited.
    #[arg(long, value_name = "N")]
    functions: Option<u32>,
    /// Maximum total size of modules, such as 100MiB; 0 means unlimited.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    bytes: Option<u64>,
    /// Maximum number of concurrent calls per node; 0 means unlimited.
    #[arg(long, value_name = "N")]
    running: Option<u32>,
    /// Maximum number of requests per second per node; 0 means unlimited.
    #[arg(long, value_name = "N")]
    requests: Option<u32>,
    /// Destination (HOST:PORT) that the user's functions may request with `upload --net`. Can be
    /// repeated, and replaces the current rules. Use `none` to allow nothing, or `default` for the
    /// cluster's settings.
    #[arg(long = "net", value_name = "RULE")]
    network: Vec<String>,
    /// Domain that the user's endpoints may claim with `upload --domain`, such as example.org or
    /// *.example.org. Can be repeated, and replaces the current domains. Use `none` to revoke all.
    #[arg(long = "domain", value_name = "NAME")]
    domains: Vec<String>,
}

#[derive(Debug, Args)]
struct TokenArgs {
    /// Name of the user.
    #[arg(value_parser = Name::new)]
    name: Name,
    /// Label for the new token.
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Lifetime of the new token, such as 12h or 30d [default: unlimited].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    expires: Option<Duration>,
    /// Limit the new token to requests that change nothing and run no function.
    #[arg(long, conflicts_with_all = ["invoke", "revoke", "all"])]
    read_only: bool,
    /// Limit the new token to invoking this function, without changing its environment, and to
    /// reading its calls. Can be repeated.
    #[arg(long, value_name = "[USER/]NAME", conflicts_with_all = ["revoke", "all"])]
    invoke: Vec<String>,
    /// Revoke the token with this id, as listed by `faasm user ls`.
    #[arg(long, value_name = "ID", conflicts_with_all = ["label", "expires", "all"])]
    revoke: Option<String>,
    /// Revoke all tokens of the user.
    #[arg(long, conflicts_with_all = ["label", "expires"])]
    all: bool,
}

pub fn run(globals: &GlobalArgs, args: UserArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    match args.command {
        UserCliCommand::Add(args) => {
            print_new_token(globals, client.add_user(&args.name, &limits(&args))?)
        }
        UserCliCommand::Set(args) => {
            let user = client.update_user(&args.name, &limits(&args))?;
            out::report(globals, &user, table(std::slice::from_ref(&user)))
        }
        UserCliCommand::Rm { name } => {
            print_deleted(globals, client.remove_user(&name)?, "Removed user")
        }
        UserCliCommand::Token(args) => token(globals, &client, &args),
        UserCliCommand::Ls => {
            let users = client.users()?;
            out::report(globals, &users, listing(&users.users))
        }
        UserCliCommand::Whoami => {
            let me = client.whoami()?;
            out::report(globals, &me, whoami(&me))
        }
    }
}

fn token(globals: &GlobalArgs, client: &ClusterClient, args: &TokenArgs) -> CliResult<()> {
    if let Some(id) = &args.revoke {
        return print_deleted(globals, client.revoke_token(&args.name, id)?, "Revoked token");
    }
    if args.all {
        return print_deleted(globals, client.revoke_all_tokens(&args.name)?, "Revoked");
    }
    let label = args.label.as_deref().unwrap_or_default();
    let TokenArgs { expires, read_only, .. } = *args;
    let options = TokenOptions { label, expires, read_only, invoke: &args.invoke };
    print_new_token(globals, client.create_token(&args.name, &options)?)
}

fn print_deleted(globals: &GlobalArgs, view: DeletedView, done: &str) -> CliResult<()> {
    out::report(globals, &view, format!("{done} {}", view.deleted))
}

/// Prints a new token. Only the token goes to stdout, so that scripts can capture it.
fn print_new_token(globals: &GlobalArgs, created: NewTokenView) -> CliResult<()> {
    if globals.json {
        return out::json(&created);
    }
    out::note(format_args!(
        "Created a token for {} (id {}). Save it now, because it is shown only once. Use it \
         with --token or FAASM_TOKEN.",
        created.user, created.about.id
    ));
    out::line(created.token)
}

fn limits(args: &PutArgs) -> UserOptions<'_> {
    let PutArgs { role, functions, bytes, running, requests, .. } = *args;
    let (network, domains) = (&args.network, &args.domains);
    UserOptions { role, functions, bytes, running, requests, network, domains }
}

fn quotas(quotas: &UserQuotas) -> [String; 4] {
    let count = |limit: u32| or_dash((limit > 0).then_some(limit));
    let bytes = or_dash((quotas.bytes > 0).then(|| size(quotas.bytes)));
    [count(quotas.functions), bytes, count(quotas.running), count(quotas.requests)]
}

fn table(users: &[UserView]) -> TextTable {
    let headings = [
        "USER",
        "ROLE",
        "FUNCTIONS",
        "BYTES",
        "RUNNING",
        "REQUESTS/S",
        "TOKENS",
        "NETWORK",
        "DOMAINS",
    ];
    let mut table = TextTable::new(&headings);
    for user in users {
        let [functions, bytes, running, requests] = quotas(&user.quotas);
        let (name, role, tokens) = (&user.user, &user.role, user.tokens.len());
        let network = match &user.network {
            None => "-".to_owned(),
            Some(rules) if rules.is_empty() => "none".to_owned(),
            Some(rules) => rules.join(","),
        };
        let domains = or_dash((!user.domains.is_empty()).then(|| user.domains.join(",")));
        table.row(&[
            name, role, &functions, &bytes, &running, &requests, &tokens, &network, &domains,
        ]);
    }
    table
}

fn listing(users: &[UserView]) -> String {
    let mut tokens = TextTable::new(&["TOKEN", "USER", "ENDS", "LABEL", "SCOPE"]);
    for user in users {
        for token in &user.tokens {
            let expiry = format_expiry(token.expires_ms, now_ms());
            let scope = token.scope.as_ref().map_or("full".to_owned(), ToString::to_string);
            tokens.row(&[&token.id, &user.user, &expiry, &token.label, &scope]);
        }
    }
    format!("{}\n\n{tokens}", table(users))
}

fn whoami(me: &WhoamiView) -> String {
    let by = match &me.token {
        Some(id) => format!("authenticated by token {id}"),
        None => "without a token: the cluster has no users yet".to_owned(),
    };
    let [functions, bytes, running, requests] = quotas(&me.quotas);
    let (user, role) = (&me.user, &me.role);
    let scope = me.scope.as_ref().map(|scope| format!("\nscope: {scope}")).unwrap_or_default();
    format!(
        "{user} ({role}), {by}\nlimits: functions {functions}, bytes {bytes}, running calls \
         {running}, requests/s {requests}{scope}"
    )
}

/// Formats the time until a token expires.
fn format_expiry(expires_ms: u64, now_ms: u64) -> String {
    match expires_ms.checked_sub(now_ms) {
        _ if expires_ms == 0 => "never".to_owned(),
        None | Some(0) => "expired".to_owned(),
        Some(remaining) if remaining >= 86_400_000 => format!("in {}d", remaining / 86_400_000),
        Some(remaining) if remaining >= 3_600_000 => format!("in {}h", remaining / 3_600_000),
        Some(remaining) => format!("in {}m", remaining.div_ceil(60_000)),
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::users::TokenView;

    use super::*;

    #[test]
    fn users_and_tokens_are_listed() {
        let token = TokenView {
            id: "0123456789ab".into(),
            label: "laptop".into(),
            created_ms: 1,
            expires_ms: 0,
            scope: None,
        };
        let quotas = UserQuotas { running: 100, bytes: 1 << 20, ..UserQuotas::default() };
        let (user, role) = ("alice".to_owned(), "user".to_owned());
        let network = Some(vec!["*:443".to_owned()]);
        let alice = UserView {
            user,
            role,
            quotas,
            created_ms: 1,
            tokens: vec![token],
            network,
            domains: Vec::new(),
        };
        let text = listing(&[alice]);
        assert!(
            text.contains("alice  user  -          1.0MiB  100      -           1       *:443"),
            "{text}"
        );
        assert!(text.contains("0123456789ab  alice  never  laptop  full"), "{text}");
    }

    #[test]
    fn token_expiry_is_relative_to_now() {
        let day = 86_400_000;
        let cases =
            [(0, "never"), (5, "expired"), (10 + 30 * day, "in 30d"), (10 + 60_000, "in 1m")];
        for (expires, text) in cases {
            assert_eq!(format_expiry(expires, 10), text);
        }
    }
}
