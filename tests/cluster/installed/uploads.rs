//! Which uploads are accepted and which are rejected.

use std::io::{Read, Write};
use std::net::TcpStream;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::WAIT_TIMEOUT;

use super::{Home, succeeds};

#[test]
fn client_and_node_reject_invalid_modules_with_a_remedy() {
    let home = Home::new();
    let cluster = Processes::up(1);
    let wasm = |text: &str| wat::parse_str(text).unwrap();
    let program = wasm(r#"(module (func (export "_start")))"#);
    home.write("a.c", "int main(void) { return 0; }");
    let compiled = |how: &str| {
        home.ok(&format!("cc {how} a.c -o a.out"));
        std::fs::read(home.path("a.out")).unwrap()
    };
    for (bytes, words) in [
        (wasm(r#"(module (func (export "_initialize")))"#), "neither `_start`"),
        (wasm(r#"(module (memory (export "_start") 1))"#), "neither `_start`"),
        (b"\0asm\x0d\0\x01\0".to_vec(), "instead of wasm32-wasip2"),
        (std::fs::read("/bin/true").unwrap(), "native program"),
        (compiled("-c"), "link it"),
        (compiled("-shared"), "shared library"),
        (program[..program.len() - 1].to_vec(), "incomplete"),
        (b"(module)".to_vec(), "wat2wasm"),
        (Vec::new(), "empty"),
    ] {
        home.write("a.wasm", &bytes);
        home.fails("upload alice/a a.wasm", 122, words);
        let response = cluster.request(1, "PUT /v1/functions/alice/a", &bytes);
        assert!(response.status == 400 && response.text().contains(words), "{}", response.text());
    }

    for size in [257_u64 << 20, 20 << 30] {
        std::fs::File::create(home.path("a.wasm")).unwrap().set_len(size).unwrap();
        home.fails("upload alice/a a.wasm", 125, "larger than 128MiB");
        // The response arrives although no byte of the body was sent.
        let address = cluster.base(1).trim_start_matches("http://");
        let mut node = TcpStream::connect(address).unwrap();
        node.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let head = format!("host: {address}\r\ncontent-length: {size}\r\nexpect: 100-continue");
        write!(node, "PUT /v1/functions/alice/a HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
        let mut status = [0; 12];
        node.read_exact(&mut status).unwrap();
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 413");
    }
}

const FILTER: &str = r#"
#include <faasm.h>
#include <unistd.h>
int main(int argc, char **argv) {
    static char part[50000];
    for (long len; (len = read(0, part, sizeof part)) > 0;) write(1, part, len);
    if (argc > 1) write_call_output("own", 3);
    write(2, "done", 4);
}"#;

#[test]
fn stdout_can_be_the_output() {
    let home = Home::new();
    let cluster = Processes::up(1);
    home.write("cat.c", FILTER);
    home.ok("build cat.c");
    succeeds(
        home.faasm("upload alice/cat cat.wasm --output stdout")
            .env("FAASM_DATA_DIR", cluster.dir()),
    );
    let call = |query: &str, input: &[u8]| {
        let response = cluster.invoke(1, "cat", query, input);
        let call = response.header(faasm::api::calls::CALL_HEADER);
        let log = cluster.request(1, &format!("GET /v1/calls/{call}/logs"), b"");
        (response.body, log.text())
    };
    let longer_than_a_log: Vec<u8> = (0..3_000_000).map(|at| (at % 251) as u8).collect();
    assert!(call("", &longer_than_a_log) == (longer_than_a_log, "done".into()));
    assert_eq!(call("arg=x", b"printed "), (b"own".into(), "printed done".into()));

    let module = std::fs::read(home.path("cat.wasm")).unwrap();
    cluster.request(1, "PUT /v1/functions/alice/cat?output=stdout,4", &module);
    assert_eq!(call("", b"four").0, b"four");
    assert_eq!(cluster.invoke(1, "cat", "", b"seven").code(), "FAASM_ELIMIT");
    cluster.request(1, "PUT /v1/functions/alice/cat", &module);
    assert_eq!(call("", b"printed "), (Vec::new(), "printed done".into()));
}
