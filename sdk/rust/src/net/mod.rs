//! TCP and UDP clients with the interface of `std::net`, whose own sockets cannot connect on WASI.
//!
//! Each destination needs a `--net` rule at upload. Any other fails with
//! [`PermissionDenied`](std::io::ErrorKind::PermissionDenied), and the call's log names the missing
//! rule. Functions cannot accept connections.
//!
//! ```
//! use std::io::{Read, Write};
//!
//! let mut stream = faasm::net::TcpStream::connect("cache.example.org:6379")?;
//! stream.write_all(b"PING\r\n")?;
//! let mut reply = [0; 7];
//! stream.read_exact(&mut reply)?;
//! ```

mod address;
mod socket;
mod tcp;
mod udp;

pub use address::ToSocketAddrs;
pub use tcp::TcpStream;
pub use udp::UdpSocket;
