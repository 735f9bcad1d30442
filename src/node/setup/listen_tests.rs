use super::*;

fn options(line: &str) -> ListenAddresses {
    let value = |name: &str| line.split_whitespace().skip_while(|word| *word != name).nth(1);
    let host = |name| value(name).map(|text| text.parse().unwrap());
    let address = |name| value(name).map(|text| text.parse().unwrap());
    ListenAddresses {
        listen: host("--listen"),
        http: address("--http"),
        quic: address("--quic"),
        advertise: host("--advertise"),
        advertise_http: address("--advertise-http"),
        advertise_quic: address("--advertise-quic"),
    }
}

/// Starts a node with each command line in turn, and describes its last HTTP binding.
fn http_after(starts: &[&str]) -> String {
    let start = |previous: Option<NodeBindings>, line: &&str| {
        Some(options(line).apply(previous.as_ref()).unwrap())
    };
    let http = starts.iter().fold(None, start).unwrap().http;
    format!("{} as {}", http.listen, http.advertised)
}

#[test]
fn a_new_node_advertises_its_listen_address_unless_told_otherwise() {
    for (line, expected) in [
        ("", "127.0.0.1:7001 as 127.0.0.1:7001"),
        ("--listen n1.test", "n1.test:7001 as n1.test:7001"),
        ("--advertise n1.test", "0.0.0.0:7001 as n1.test:7001"),
        ("--advertise fd00::1", "[::]:7001 as [fd00::1]:7001"),
        ("--http 10.0.0.1:80 --advertise n1.test", "10.0.0.1:80 as n1.test:80"),
        ("--advertise-http n1.test:443", "0.0.0.0:7001 as n1.test:443"),
    ] {
        assert_eq!(http_after(&[line]), expected, "{line}");
        assert_eq!(http_after(&[line, line]), expected, "{line}, repeated");
        assert_eq!(http_after(&[line, ""]), expected, "{line}, then no options");
    }
}

#[test]
fn a_restart_changes_only_what_its_options_name() {
    for (first, second, expected) in [
        ("--http 10.0.0.1:80", "--listen 10.0.0.2", "10.0.0.2:80 as 10.0.0.2:80"),
        ("--http 10.0.0.1:80", "--http 10.0.0.2:0", "10.0.0.2:80 as 10.0.0.2:80"),
        ("--listen 10.0.0.1", "--listen 0.0.0.0", "0.0.0.0:7001 as 10.0.0.1:7001"),
        ("--advertise a.test", "--advertise b.test", "0.0.0.0:7001 as b.test:7001"),
        ("--advertise a.test", "--http 10.0.0.2:80", "10.0.0.2:80 as a.test:80"),
        ("--advertise-http a.test:443", "--listen 10.0.0.2", "10.0.0.2:7001 as a.test:443"),
    ] {
        assert_eq!(http_after(&[first, second]), expected, "{first}, then {second}");
    }
}

#[test]
fn free_ports_are_picked_and_wildcard_addresses_rejected() {
    let picked = options("--http 127.0.0.1:0 --quic 127.0.0.1:0").resolve().unwrap();
    assert!(picked.http.advertised.is_dialable() && picked.quic.advertised.is_dialable());
    for line in ["--listen 0.0.0.0", "--advertise ::"] {
        let error = options(line).resolve().unwrap_err();
        assert!(error.to_string().contains("wildcard"), "{error}");
    }
    let held = UdpSocket::bind("127.0.0.1:0").unwrap();
    let taken = options(&format!("--http 127.0.0.1:0 --quic {}", held.local_addr().unwrap()));
    assert!(taken.resolve().unwrap_err().to_string().contains("failed to listen on"));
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
    let bindings = options(&format!("--http {http} --quic {quic}")).resolve().unwrap();
    assert_eq!(bindings.sockets().unwrap(), (http, quic));
    killed.join().unwrap();
}
