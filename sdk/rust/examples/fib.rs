//! A Fibonacci number by chaining: every call makes two more, on whichever nodes have room.
//! Upload it under the name `fib`.

use std::error::Error;

fn number(bytes: Vec<u8>) -> Result<u64, Box<dyn Error>> {
    Ok(String::from_utf8(bytes)?.trim().parse()?)
}

fn main() -> Result<(), Box<dyn Error>> {
    let fib = match number(faasm::input())? {
        n @ (0 | 1) => n,
        n => {
            let first = faasm::chain("fib", (n - 1).to_string())?;
            let second = faasm::chain("fib", (n - 2).to_string())?;
            number(first.output()?)? + number(second.output()?)?
        }
    };
    Ok(faasm::set_output(fib.to_string())?)
}
