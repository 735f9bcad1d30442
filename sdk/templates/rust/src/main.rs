//! Each call runs `main` in a fresh instance. `cargo doc --open` shows what the crate `faasm` offers.

fn main() -> faasm::Result<()> {
    let input = faasm::input();
    // What a function prints goes to the log of its call.
    println!("{} bytes of input", input.len());

    let text = String::from_utf8_lossy(&input);
    let name = text.lines().next().unwrap_or("world");
    faasm::set_output(format!("Hello, {name}!\n"))
}
