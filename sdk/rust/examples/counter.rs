//! Counts its calls. Under the global lock no count is lost, on whichever nodes they run.

const VISITS: faasm::Value = faasm::Value::new("visits");

fn main() -> faasm::Result<()> {
    let guard = VISITS.global_lock().write()?;
    let memory = VISITS.map_or_create(8)?;
    VISITS.pull()?;

    let mut bytes = [0; 8];
    memory.read(0, &mut bytes);
    let count = u64::from_le_bytes(bytes) + 1;
    memory.write(0, &count.to_le_bytes());

    VISITS.push()?;
    guard.unlock()?;
    faasm::set_output(count.to_string())
}
