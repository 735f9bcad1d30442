//! Uses the crate's sockets against echo servers. The arguments are their TCP and UDP addresses.

use std::io::{ErrorKind, Read, Result, Write};
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;

use faasm::net::{TcpStream, UdpSocket};

fn main() -> Result<()> {
    let address = |n| std::env::args().nth(n).unwrap().parse::<SocketAddr>().unwrap();
    let (tcp, udp, mut buffer) = (address(1), address(2), [0; 4]);

    let mut stream = TcpStream::connect(format!("localhost:{}", tcp.port()))?;
    assert_eq!(stream.peer_addr()?, tcp);
    stream.set_nodelay(true)?;
    assert!(stream.nodelay()? && stream.take_error()?.is_none());
    stream.set_read_timeout(Some(Duration::from_millis(10)))?;
    assert_eq!(stream.read_timeout()?, Some(Duration::from_millis(10)));
    assert_eq!(stream.read(&mut buffer).unwrap_err().kind(), ErrorKind::WouldBlock);
    stream.set_read_timeout(None)?;
    stream.try_clone()?.write_all(b"hello")?;
    stream.shutdown(Shutdown::Write)?;
    assert_eq!(stream.peek(&mut buffer[..1])?, 1);
    let mut echoed = String::new();
    stream.read_to_string(&mut echoed)?;
    assert_eq!(echoed, "hello");
    assert_eq!(TcpStream::connect_timeout(&tcp, Duration::from_secs(20))?.write_timeout()?, None);

    let kind = |address| TcpStream::connect(address).unwrap_err().kind();
    assert_eq!(kind("127.0.0.1:1"), ErrorKind::PermissionDenied);
    assert_eq!(kind("localhost"), ErrorKind::InvalidInput);

    let socket = UdpSocket::bind("0.0.0.0:0")?;
    assert_ne!(socket.local_addr()?.port(), 0);
    socket.send_to(b"datagram", udp)?;
    assert_eq!((socket.recv_from(&mut buffer)?, &buffer), ((4, udp), b"data"));
    socket.connect(udp)?;
    socket.send(b"hi")?;
    assert_eq!((socket.peek(&mut buffer)?, socket.recv(&mut buffer)?), (2, 2));
    socket.set_nonblocking(true)?;
    assert_eq!(socket.recv(&mut buffer).unwrap_err().kind(), ErrorKind::WouldBlock);
    // More than a user may have open at once, so dropping must close them.
    (0..5000).try_for_each(|_| UdpSocket::bind("0.0.0.0:0").map(drop))?;
    print!("all is well");
    Ok(())
}
