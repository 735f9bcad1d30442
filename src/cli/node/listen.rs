//! The listen addresses of a node that does not use a cluster file.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use clap::Args;

use crate::cli::exit::{CliError, CliResult};

const DEFAULT_HTTP_PORT: u16 = 7001;
const DEFAULT_QUIC_PORT: u16 = 7101;
/// How long a killed node may still hold its addresses, because the kernel frees its memory first.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits briefly until both addresses are free. If they remain in use, the subsequent bind reports
/// the error.
pub fn wait_until_free(http: SocketAddr, quic: SocketAddr) {
    let taken =
        |bound: std::io::Result<()>| bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while taken(TcpListener::bind(http).map(drop)) || taken(UdpSocket::bind(quic).map(drop)) {
        if Instant::now() >= deadline {
            return;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Listen addresses.
#[derive(Debug, Clone, Default, Args)]
pub struct ListenAddresses {
    /// IP address at which other nodes and clients reach this node [default: 127.0.0.1].
    #[arg(long, value_name = "IP")]
    pub listen: Option<IpAddr>,
    /// Address for clients; port 0 picks a free port [default: the --listen address, port 7001].
    #[arg(long, value_name = "IP:PORT")]
    pub http: Option<SocketAddr>,
    /// Address for other nodes; port 0 picks a free port [default: the --listen address, port
    /// 7101].
    #[arg(long, value_name = "IP:PORT")]
    pub quic: Option<SocketAddr>,
}

impl ListenAddresses {
    /// Returns the HTTP and QUIC addresses, with port 0 replaced by a free port.
    pub fn resolve(&self) -> CliResult<(SocketAddr, SocketAddr)> {
        let ip = self.listen.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let http = self.http.unwrap_or(SocketAddr::new(ip, DEFAULT_HTTP_PORT));
        let quic = self.quic.unwrap_or(SocketAddr::new(ip, DEFAULT_QUIC_PORT));
        for (option, address) in [("--http", http), ("--quic", quic)] {
            if address.ip().is_unspecified() {
                return Err(CliError::usage(format!(
                    "{option} {address}: a wildcard address cannot be advertised to other \
                     nodes; use the address at which they reach this node"
                )));
            }
        }
        wait_until_free(http, quic);
        let failed = |address: SocketAddr, error: std::io::Error| {
            CliError::local(format!("failed to listen on {address}: {error}"))
        };
        let tcp = TcpListener::bind(http).and_then(|socket| socket.local_addr());
        let udp = UdpSocket::bind(quic).and_then(|socket| socket.local_addr());
        Ok((tcp.map_err(|error| failed(http, error))?, udp.map_err(|error| failed(quic, error))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_ports_are_picked_and_wildcard_addresses_rejected() {
        let listen = ListenAddresses {
            listen: None,
            http: Some("127.0.0.1:0".parse().unwrap()),
            quic: Some("127.0.0.1:0".parse().unwrap()),
        };
        let (http, quic) = listen.resolve().unwrap();
        assert!(http.port() > 0 && quic.port() > 0);
        let wildcard = ListenAddresses {
            listen: Some("0.0.0.0".parse().unwrap()),
            ..ListenAddresses::default()
        };
        let error = wildcard.resolve().unwrap_err();
        assert!(error.message.contains("--http 0.0.0.0"), "{error}");
        let held = UdpSocket::bind("127.0.0.1:0").unwrap();
        let taken = ListenAddresses { quic: held.local_addr().ok(), ..listen };
        assert!(taken.resolve().unwrap_err().message.contains("failed to listen on"));
    }

    #[test]
    fn addresses_that_are_about_to_be_free_are_waited_for() {
        let (tcp, udp) = (TcpListener::bind("127.0.0.1:0"), UdpSocket::bind("127.0.0.1:0"));
        let (tcp, udp) = (tcp.unwrap(), udp.unwrap());
        let (http, quic) = (tcp.local_addr().unwrap(), udp.local_addr().unwrap());
        let killed = std::thread::spawn(move || {
            std::thread::sleep(10 * POLL_INTERVAL);
            drop((tcp, udp));
        });
        let listen = ListenAddresses { listen: None, http: Some(http), quic: Some(quic) };
        assert_eq!(listen.resolve().unwrap(), (http, quic));
        killed.join().unwrap();
    }
}
