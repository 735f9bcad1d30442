//! Each call runs `main` in a fresh instance. `cargo doc --open` documents the `faasm` crate.

fn main() -> faasm::Result<()> {
    let input = faasm::input();
    // Standard output goes to the call's log.
    println!("{} bytes of input", input.len());

    let text = String::from_utf8_lossy(&input);
    let name = text.lines().next().unwrap_or("world");
    faasm::set_output(format!("Hello, {name}!\n"))
}
