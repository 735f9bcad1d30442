//! Exercises the whole Rust SDK, and panics on undocumented behaviour. It calls itself as `probe`.

use std::time::Duration;

use faasm::{CallOptions, Error, Object, Result, Value, chain};

const LOCKED: Value = Value::new("locked");
const MOMENT: Duration = Duration::from_millis(20);

fn main() -> Result<()> {
    match &faasm::input()[..] {
        b"" => {
            calls()?;
            objects()?;
            values()?;
            mappings()?;
            locks()?;
            faasm::set_output("all is well")?;
        }
        b"sleep" => std::thread::sleep(Duration::from_secs(60)),
        b"exit" => std::process::exit(7),
        b"overrun" => Value::new("small").map_or_create(4)?.write(2, b"abc"),
        b"lock" => {
            let taken = LOCKED.global_lock().timeout(MOMENT).read().map(drop);
            faasm::set_output(format!("{taken:?}"))?;
        }
        reference if reference.len() == Object::BYTES => {
            let data = Object::from_bytes(reference)?.get()?;
            faasm::set_output(Object::put_parts(&[&data, b"!"], Some(&[7; 16]))?)?;
        }
        other => faasm::set_output(other)?,
    }
    Ok(())
}

fn calls() -> Result<()> {
    let large = vec![0xff; 300_000];
    let sleeper = chain("probe", "sleep")?;
    let echo = chain("probe", &large)?;
    assert_eq!(faasm::wait_any(&[sleeper, echo], None), Ok(echo));
    assert!(echo.output()? == large && echo.failure().is_none());
    assert_eq!(sleeper.wait_timeout(MOMENT), Err(Error::TimedOut));
    sleeper.cancel()?;
    assert_eq!(sleeper.wait(), Err(Error::Cancelled));
    assert_eq!(chain("probe", "exit")?.wait(), Ok(7));
    assert_eq!(chain("nobody", ""), Err(Error::NotFound));
    assert_eq!(faasm::chain_mpi("probe", 1, "rank")?.output()?, b"rank");
    let overrun = chain("probe", "overrun")?;
    assert_eq!(overrun.wait(), Err(Error::Failed));
    assert!(overrun.failure().unwrap().contains("unreachable"));
    Ok(())
}

fn values() -> Result<()> {
    let value = Value::new("text");
    assert_eq!(value.get(), Err(Error::NotFound));
    value.set("abcdef")?;
    value.push()?;
    assert_eq!(value.create(1), Err(Error::AlreadyExists));
    value.set_range(1, b"XYZ")?;
    value.push_range(2, 1)?;
    value.pull_range(0, 6)?;
    assert_eq!(value.get()?, b"abYdef");
    value.set("")?;
    assert_eq!(value.get()?, b"");
    value.delete()?;
    assert_eq!(value.size(), Err(Error::NotFound));

    let list = Value::new("list");
    ["one", "two", "three"].iter().try_for_each(|element| list.append(element))?;
    let mut read = [0; 16];
    let len = list.read_appended(2, &mut read)?;
    assert_eq!(&read[..len], b"onetwo");
    list.clear_appended()?;
    assert_eq!(list.size(), Ok(0));
    Ok(())
}

/// A mapping outlasts others of the same bytes, and the heap grows around it.
fn mappings() -> Result<()> {
    let value = Value::new("mapped");
    let whole = value.map_or_create(1 << 20)?;
    whole.write(70_000, b"kept");
    assert_eq!(value.map_range(70_000, 4)?.to_vec(), b"kept");
    let before = value.get()?;
    let heap: Vec<Vec<u8>> = (0..64).map(|_| vec![1; 100_000]).collect();
    assert!(whole.to_vec() == before && heap.concat().len() == 6_400_000);
    assert_eq!(value.map_range(1 << 20, 1).map(drop), Err(Error::InvalidArgument));
    Ok(())
}

fn locks() -> Result<()> {
    let guard = LOCKED.global_lock().write()?;
    // To wait for the rival without a limit would be a deadlock.
    let rival = chain("probe", "lock")?;
    rival.wait_timeout(Duration::from_secs(20))?;
    assert_eq!(rival.output()?, b"Err(TimedOut)");
    drop(guard);
    assert_eq!(chain("probe", "lock")?.output()?, b"Ok(())");
    let guard = LOCKED.local_lock().read()?;
    assert_eq!(LOCKED.local_lock().write().map(drop), Err(Error::Deadlock));
    guard.unlock()?;
    LOCKED.local_lock().write()?.unlock()
}

fn objects() -> Result<()> {
    let object = Object::put("hello")?;
    let options = CallOptions::new().cpus(0.5).reserve_memory(16 << 20).batch("readers");
    for options in [CallOptions::new(), options.near_key("text"), options.near_object(object)] {
        let result = Object::from_bytes(options.chain("probe", object)?.output()?)?;
        assert_eq!(result.get()?, b"hello!");
    }
    assert_eq!(options.cpus(4000.0).chain("probe", object), Err(Error::Limit));
    assert_eq!(options.cpus(f64::NAN).chain("probe", object), Err(Error::InvalidArgument));
    let mut buffer = [0; 3];
    assert_eq!((object.read_at(3, &mut buffer)?, &buffer), (2, b"lo\0"));
    assert_eq!(Object::from_bytes("short"), Err(Error::InvalidArgument));
    object.release()?;
    assert_eq!(object.size(), Err(Error::NotFound));
    Ok(())
}
