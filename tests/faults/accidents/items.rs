//! Each kind of data: how it is written and read, and which responses are correct.
//!
//! A write that was not acknowledged is indeterminate: it may take effect at any time, or never.

use faasm::api::calls::SubmittedView;
use faasm_testkit::client::Response;
use faasm_testkit::modules::{content, padded_module};

/// The size of an appended element, of a call's input and of a module's padding.
const ELEMENT: usize = 100;

/// Why a request did not have the desired result.
#[derive(Debug)]
pub enum Failure {
    /// An error or no response, which is allowed during an accident.
    Unavailable(String),
    /// Wrong, old or missing data, which is never allowed.
    Violation(String),
}

/// Sends a request line and a body to a node.
pub type Transport<'a> = &'a dyn Fn(&str, &[u8]) -> Result<Response, Failure>;

/// Something that the cluster stores. Only one thread uses an item at a time.
pub trait Item: Send {
    fn name(&self) -> String;

    /// Makes a change whose content is determined by `number`, which is unique and increasing.
    fn write(&mut self, send: Transport<'_>, number: u64) -> Result<(), Failure>;

    /// Reads the item, and compares it with the writes so far.
    fn verify(&mut self, send: Transport<'_>) -> Result<(), Failure>;
}

fn successful(response: Response) -> Result<Response, Failure> {
    if response.status < 300 && matches!(response.header("faasm-result"), "" | "0") {
        return Ok(response);
    }
    Err(Failure::Unavailable(format!("{} {}", response.status, response.text())))
}

/// Returns `None` if the node claims that there is no such item.
fn found(response: Response) -> Result<Option<Vec<u8>>, Failure> {
    if response.status == 404 {
        return Ok(None);
    }
    Ok(Some(successful(response)?.body))
}

/// The number of the write that has produced these bytes, if they are intact.
fn number_of(bytes: &[u8], len: usize) -> Result<u64, Failure> {
    let number = bytes.first_chunk().map(|first| u64::from_le_bytes(*first));
    number.filter(|number| bytes == content(*number, len)).ok_or_else(|| {
        Failure::Violation(format!("has {} bytes that match no write of {len}", bytes.len()))
    })
}

/// A value or a file that each write replaces, or a range of a value.
pub struct Register {
    path: String,
    len: usize,
    /// The start of the range, unless the register is the whole value or file.
    offset: Option<u64>,
    /// The number of the last acknowledged write. `None` means that the item does not exist, or that
    /// a sparse value is empty.
    acknowledged: Option<u64>,
    indeterminate: Vec<Option<u64>>,
}

impl Register {
    fn new(path: String, len: usize) -> Self {
        Self { path, len, offset: None, acknowledged: None, indeterminate: Vec::new() }
    }

    pub fn value(key: &str, len: usize) -> Self {
        Self::new(format!("/v1/state/alice/{key}"), len)
    }

    pub fn file(name: &str, len: usize) -> Self {
        Self::new(format!("/v1/files/alice/{name}"), len)
    }

    /// A sparse value, which has only zeros before `offset`. It must be [created](Self::create).
    pub fn sparse_value(key: &str, offset: u64, len: usize) -> Self {
        Self { offset: Some(offset), ..Self::value(key, len) }
    }

    /// Creates an empty value, since a write at an offset does not.
    pub fn create(&self, send: Transport<'_>) -> Result<(), Failure> {
        send(&format!("PUT {}", self.path), b"").and_then(successful).map(drop)
    }

    /// Deletes the item. It may already be gone after an indeterminate deletion.
    pub fn delete(&mut self, send: Transport<'_>) -> Result<(), Failure> {
        let result = send(&format!("DELETE {}", self.path), b"").and_then(found);
        if matches!(result, Ok(None)) {
            self.expect(None)?;
        }
        self.record(None, result.map(drop))
    }

    fn record(&mut self, state: Option<u64>, result: Result<(), Failure>) -> Result<(), Failure> {
        if result.is_ok() {
            self.acknowledged = state;
        } else {
            self.indeterminate.push(state);
        }
        result
    }

    fn expect(&self, state: Option<u64>) -> Result<(), Failure> {
        if state == self.acknowledged || self.indeterminate.contains(&state) {
            return Ok(());
        }
        let describe = |state: Option<u64>| match state {
            Some(number) => format!("write {number}"),
            None => "nothing".to_owned(),
        };
        let expected = describe(self.acknowledged);
        Err(Failure::Violation(format!("returned {} instead of {expected}", describe(state))))
    }
}

impl Item for Register {
    fn name(&self) -> String {
        self.path.clone()
    }

    fn write(&mut self, send: Transport<'_>, number: u64) -> Result<(), Failure> {
        let query = self.offset.map_or_else(String::new, |offset| format!("?offset={offset}"));
        let response = send(&format!("PUT {}{query}", self.path), &content(number, self.len));
        self.record(Some(number), response.and_then(successful).map(drop))
    }

    fn verify(&mut self, send: Transport<'_>) -> Result<(), Failure> {
        let bytes = match (found(send(&format!("GET {}", self.path), b"")?)?, self.offset) {
            (None, None) => return self.expect(None),
            (None, Some(_)) => return Err(Failure::Violation("returned 404".to_owned())),
            (Some(bytes), Some(_)) if bytes.is_empty() => return self.expect(None),
            (Some(bytes), _) => bytes,
        };
        let offset = usize::try_from(self.offset.unwrap_or(0)).expect("the offset should be small");
        let range = bytes.strip_prefix(vec![0; offset].as_slice());
        let range =
            range.ok_or_else(|| Failure::Violation("lacks its leading zeros".to_owned()))?;
        self.expect(Some(number_of(range, self.len)?))
    }
}

/// A value to which each write appends an element.
pub struct AppendedValue {
    path: String,
    acknowledged: Vec<u64>,
    indeterminate: Vec<u64>,
}

impl AppendedValue {
    pub fn new(key: &str) -> Self {
        let path = format!("/v1/state/alice/{key}");
        Self { path, acknowledged: Vec::new(), indeterminate: Vec::new() }
    }
}

impl Item for AppendedValue {
    fn name(&self) -> String {
        self.path.clone()
    }

    fn write(&mut self, send: Transport<'_>, number: u64) -> Result<(), Failure> {
        let response = send(&format!("PUT {}?append", self.path), &content(number, ELEMENT));
        let result = response.and_then(successful).map(drop);
        if result.is_ok() {
            self.acknowledged.push(number);
        } else {
            self.indeterminate.push(number);
        }
        result
    }

    fn verify(&mut self, send: Transport<'_>) -> Result<(), Failure> {
        let bytes = found(send(&format!("GET {}", self.path), b"")?)?.unwrap_or_default();
        let elements = bytes.chunks(ELEMENT).map(|element| number_of(element, ELEMENT));
        let mut numbers = elements.collect::<Result<Vec<u64>, Failure>>()?;
        for number in &self.indeterminate {
            if let Some(position) = numbers.iter().position(|it| it == number) {
                numbers.remove(position);
            }
        }
        if numbers == self.acknowledged {
            return Ok(());
        }
        Err(Failure::Violation(format!("has {numbers:?} instead of {:?}", self.acknowledged)))
    }
}

/// Functions, of which each write uploads a new one.
#[derive(Default)]
pub struct Functions {
    acknowledged: Vec<u64>,
}

impl Item for Functions {
    fn name(&self) -> String {
        format!("the functions {:?}", self.acknowledged)
    }

    fn write(&mut self, send: Transport<'_>, number: u64) -> Result<(), Failure> {
        let line = format!("PUT /v1/functions/alice/f{number}");
        successful(send(&line, &padded_module(number, ELEMENT))?)?;
        self.acknowledged.push(number);
        Ok(())
    }

    /// A node's replica of the registry may lag, so 404 only counts as unavailable.
    fn verify(&mut self, send: Transport<'_>) -> Result<(), Failure> {
        for number in &self.acknowledged {
            let path = format!("/v1/functions/alice/f{number}");
            let module = successful(send(&format!("GET {path}/module"), b"")?)?.body;
            if module != padded_module(*number, ELEMENT) {
                return Err(Failure::Violation(format!("f{number} has a wrong module")));
            }
            successful(send(&format!("POST {path}/invoke"), b"")?)?;
        }
        Ok(())
    }
}

/// Durable calls of `alice/echo`, of which each write submits a new one.
#[derive(Default)]
pub struct DurableCalls {
    acknowledged: Vec<DurableCall>,
}

struct DurableCall {
    id: String,
    input: Vec<u8>,
    /// Whether a node has returned the output, which must then stay. Until then, the accident may
    /// also fail the call.
    has_output: bool,
}

impl Item for DurableCalls {
    fn name(&self) -> String {
        "the durable calls".to_owned()
    }

    fn write(&mut self, send: Transport<'_>, number: u64) -> Result<(), Failure> {
        let input = content(number, ELEMENT);
        let response = successful(send("POST /v1/functions/alice/echo/invoke?async", &input)?)?;
        let id = response.json::<SubmittedView>().call;
        self.acknowledged.push(DurableCall { id, input, has_output: false });
        Ok(())
    }

    fn verify(&mut self, send: Transport<'_>) -> Result<(), Failure> {
        for DurableCall { id, input, has_output } in &mut self.acknowledged {
            if found(send(&format!("GET /v1/calls/{id}?wait=1s"), b"")?)?.is_none() {
                return Err(Failure::Violation(format!("call {id} returned 404")));
            }
            match send(&format!("GET /v1/calls/{id}/output"), b"").and_then(successful) {
                Ok(output) if output.body == *input => *has_output = true,
                Ok(_) => return Err(Failure::Violation(format!("call {id} has a wrong output"))),
                Err(failure) if *has_output => return Err(failure),
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// A durable actor of `alice/total`, to whose total each write adds one.
#[derive(Default)]
pub struct DurableActor {
    /// The total in the last reply.
    acknowledged: u64,
    /// The number of all writes, including indeterminate ones.
    attempted: u64,
}

impl DurableActor {
    fn add(&mut self, send: Transport<'_>, message: &[u8]) -> Result<(), Failure> {
        let amount = message.len() as u64;
        self.attempted += amount;
        let reply = successful(send("POST /v1/functions/alice/total/invoke?actor=a", message)?)?;
        let total = reply.body.as_slice().try_into().ok().map(u64::from_le_bytes);
        let expected = self.acknowledged + amount..=self.attempted;
        self.acknowledged = total.filter(|total| expected.contains(total)).ok_or_else(|| {
            Failure::Violation(format!("replied {total:?} instead of a total in {expected:?}"))
        })?;
        Ok(())
    }
}

impl Item for DurableActor {
    fn name(&self) -> String {
        "the durable actor".to_owned()
    }

    fn write(&mut self, send: Transport<'_>, _number: u64) -> Result<(), Failure> {
        self.add(send, b"1")
    }

    fn verify(&mut self, send: Transport<'_>) -> Result<(), Failure> {
        self.add(send, b"")
    }
}
