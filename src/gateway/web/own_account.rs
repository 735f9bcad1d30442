//! Tells whether a loopback connection comes from the account that runs the node. A browser has no
//! token, so this is how a temporary node serves private endpoints to its user and to nobody else.
//!
//! TCP has no `SO_PEERCRED`. As identd does, this looks up the client's socket in the kernel's
//! tables under `/proc/net`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::{fs, io};

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::admission::access::unauthorized;
use crate::error::ApiError;
use crate::server::service::ClientConnection;

/// An IPv6 socket can connect to an IPv4 address, so a client may be in either table.
const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// A table that changes while it is read can omit a socket.
const LOOKUP_ATTEMPTS: usize = 3;
/// Root can read the token anyway, and some port forwarders run as root.
const ROOT: u32 = 0;

pub struct OwnAccountCheck {
    listener: SocketAddr,
    runtime: Handle,
    /// Lookups run one at a time, so that other accounts cannot occupy the blocking pool.
    lookups: Arc<Semaphore>,
}

impl OwnAccountCheck {
    pub fn new(listener: SocketAddr, runtime: Handle) -> Self {
        Self { listener, runtime, lookups: Arc::new(Semaphore::new(1)) }
    }

    /// Fails with 401 unless the client is known to run as this process's user, or as root.
    pub async fn check(&self, connection: &ClientConnection) -> Result<(), ApiError> {
        let account = connection.account.get_or_try_init(|| self.look_up(connection.peer)).await;
        let cause = match account {
            Ok(&uid) if uid == ROOT || uid == rustix::process::geteuid().as_raw() => return Ok(()),
            Ok(_) => "the request is from another account".to_owned(),
            Err(error) => format!("the request's account is unknown ({error})"),
        };
        Err(unauthorized(&format!(
            "this endpoint is not --public and {cause}, so the request needs a token"
        )))
    }

    async fn look_up(&self, client: SocketAddr) -> io::Result<u32> {
        let permit = self.lookups.clone().acquire_owned().await.map_err(io::Error::other)?;
        let listener = self.listener;
        let lookup = self.runtime.spawn_blocking(move || {
            let _permit = permit;
            socket_owner(client, listener)
        });
        lookup.await?
    }
}

/// The user id of the socket that is connected from `client` to `server`.
fn socket_owner(client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    for path in SOCKET_TABLES.repeat(LOOKUP_ATTEMPTS) {
        let table = match fs::read_to_string(path) {
            // A kernel without IPv6 has no table for it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            table => table?,
        };
        if let Some(uid) = table.lines().find_map(|row| row_owner(row, client, server)) {
            return Ok(uid);
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "/proc/net does not list its socket"))
}

fn row_owner(row: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, remote, _, _, _, _, uid, _, inode, ..] = fields[..] else { return None };
    let is = |text: &str, address: SocketAddr| {
        parse_address(text) == Some((address.ip().to_canonical(), address.port()))
    };
    // A socket that its process has closed has no inode, and may be listed as root's.
    if inode == "0" || !is(local, client) || !is(remote, server) {
        return None;
    }
    uid.parse().ok()
}

/// Parses `ADDRESS:PORT` in hexadecimal. The address consists of 32-bit words in native byte order.
fn parse_address(text: &str) -> Option<(IpAddr, u16)> {
    let (address, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(v4) => IpAddr::from(v4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?),
    };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_has_its_owner_only_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        assert_eq!(socket_owner(client, server).unwrap(), rustix::process::geteuid().as_raw());
        drop(stream);
        assert_eq!(socket_owner(client, server).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_row_matches_only_the_clients_end_also_in_ipv6_form() {
        let mapped = "0000000000000000FFFF00000100007F";
        let row = format!("0: {mapped}:9C40 {mapped}:1F90 01 0:0 00:0 0 1000 0 4711 1");
        let client = "127.0.0.1:40000".parse().unwrap();
        let server = "127.0.0.1:8080".parse().unwrap();
        assert_eq!(row_owner(&row, client, server), Some(1000));
        assert_eq!(row_owner(&row, server, client), None);
    }
}
