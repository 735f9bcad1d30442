//! Reports what a Rust function sees after its initialiser.

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock};
use std::{env, process};

static SQUARES: OnceLock<HashMap<u32, u32>> = OnceLock::new();
static EVENTS: Mutex<Vec<&str>> = Mutex::new(Vec::new());

faasm::initialize!(initialize);

fn initialize() -> faasm::Result<()> {
    if env::var_os("FAIL").is_some() {
        return Err(faasm::Error::NotFound);
    }
    faasm::Value::new("initializations").append("+")?;
    faasm::Value::new("mapped").map_or_create(8)?;
    SQUARES.get_or_init(|| (0..100).map(|number| (number, number * number)).collect());
    env::set_var("ADDED", "initialiser");
    env::remove_var("HOME");
    EVENTS.lock().unwrap().push("initialiser");
    faasm::on_restore(|| EVENTS.lock().unwrap().push("hook"));
    print!("snapshot: {}", faasm::is_taking_snapshot());
    Ok(())
}

fn main() -> faasm::Result<()> {
    assert!(!faasm::is_taking_snapshot());
    assert_eq!(faasm::Value::new("mapped").map_or_create(8)?.len(), 8);
    EVENTS.lock().unwrap().push("main");
    let variables = ["ADDED", "HOME", "OWN"].map(|name| env::var(name).unwrap_or("-".into()));
    let arguments: Vec<_> = env::args().skip(1).collect();
    let (events, square) = (EVENTS.lock().unwrap(), SQUARES.get().unwrap()[&9]);
    faasm::set_output(format!("{events:?} {variables:?} {arguments:?} {square}"))?;
    if faasm::input() == b"pid" {
        faasm::set_output(faasm::process_id().to_string())?;
    }
    if faasm::input() == b"exit" {
        process::exit(7);
    }
    Ok(())
}
