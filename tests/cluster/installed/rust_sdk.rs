//! Functions in Rust.

use std::net::{TcpListener, UdpSocket};

use faasm_testkit::processes::Processes;

use super::{Home, source, succeeds};

#[test]
fn the_whole_crate_behaves_as_documented() {
    let home = Home::new();
    home.ok("new probe --lang rust");
    home.write("probe/src/main.rs", source("tests/guests/rust_sdk.rs"));
    // Without its feature `http`, the crate must need no registry.
    let mut run = home.faasm("run probe");
    run.env("CARGO_HOME", home.path("empty")).env("CARGO_NET_OFFLINE", "true");
    assert_eq!(succeeds(&mut run), "all is well");
}

#[test]
fn sockets_behave_like_those_of_std() {
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (tcp_address, udp_address) = (tcp.local_addr().unwrap(), udp.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in tcp.incoming().take(2).map(Result::unwrap) {
            std::io::copy(&mut &stream, &mut &stream).unwrap();
        }
    });
    std::thread::spawn(move || {
        for _ in 0..2 {
            let mut datagram = [0; 100];
            let (len, from) = udp.recv_from(&mut datagram).unwrap();
            udp.send_to(&datagram[..len], from).unwrap();
        }
    });
    let home = Home::new();
    home.ok("new sockets --lang rust");
    home.write("sockets/src/main.rs", source("tests/guests/web_sdk/sockets.rs"));
    let rules = format!("--net {tcp_address} --net {udp_address}");
    let run = format!("run sockets --output stdout {rules} -- {tcp_address} {udp_address}");
    assert_eq!(home.ok(&run), "all is well");
}

#[test]
fn the_examples_work_on_three_nodes() {
    let home = Home::new();
    let cluster = Processes::up(3);
    home.ok("new example --lang rust");
    for name in ["fib", "counter"] {
        home.write("example/src/main.rs", source(&format!("sdk/rust/examples/{name}.rs")));
        let mut upload = home.faasm(&format!("upload alice/{name} example --policy spread"));
        succeeds(upload.env("FAASM_DATA_DIR", cluster.dir()));
    }
    assert_eq!(cluster.invoke(2, "fib", "", b"7").text(), "13");

    let count = |node| cluster.run_ok(&["invoke", "alice/counter", "--node", node]);
    let mut counts = std::thread::scope(|scope| {
        let calls = ["1", "2", "3", "1", "2", "3"].map(|node| scope.spawn(move || count(node)));
        calls.map(|call| call.join().unwrap())
    });
    counts.sort();
    assert_eq!(counts.concat(), "123456");
}

#[test]
fn actors_use_the_whole_module() {
    let (home, cluster) = (Home::new(), Processes::up(1));
    let run = |line| succeeds(home.faasm(line).env("FAASM_DATA_DIR", cluster.dir()));
    home.ok("new notes --lang rust --template actor");
    assert_eq!(home.ok("run notes"), "1\n");
    home.write("notes/src/main.rs", source("tests/guests/actors/notes.rs"));
    run("upload alice/notes notes --secret TOKEN=old");
    let actor = cluster.actor("notes", "a");
    assert_eq!(["one", "secret", "handles"].map(|it| actor.ask(it)), ["one", "old", "one"]);
    actor.ask_until("", "one alarm");

    run("config alice/notes --secret TOKEN=new");
    assert_eq!(actor.send("panic").code(), "FAASM_EFAILED");
    assert_eq!(actor.ask("secret"), "new");

    // Only another module goes through the hooks, so add a custom section to this one.
    let module = std::fs::read(home.path("notes/target/wasm32-wasip1/release/notes.wasm")).unwrap();
    home.write("next.wasm", [&module[..], b"\0\x02\x01x"].concat());
    run("upload alice/notes next.wasm --actor durable");
    run("actors upgrade alice/notes");
    run("actors export alice/notes a notes.state");
    run("actors import alice/notes copy notes.state");
    assert_eq!([actor.ask("quit"), actor.ask("")], ["one+alarm+woken woken", ""]);
    assert!(cluster.actor("notes", "copy").ask("").starts_with("one+alarm+woken"));
}
