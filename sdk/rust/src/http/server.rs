//! Serving a request over CGI (RFC 3875).

use std::io::{self, BufWriter, Write};
use std::{env, process};

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE};
use http::{Request, Response, StatusCode, Version};

use super::body::{Body, BoxError};
use super::{disconnect, variables};

/// Handles this call's HTTP request. The function must have been uploaded with `--http`.
///
/// The request's URI has the path below the endpoint's URL, still percent-encoded, and the query.
/// Other CGI variables, such as `SCRIPT_NAME` and `REMOTE_ADDR`, are in `std::env`. stdout carries
/// the response, so log with `eprintln!`.
///
/// If the handler fails, its error goes to the log, the client gets status 500, and the call's result
/// is 1. If the response's body fails, the call traps, which aborts the connection.
pub fn serve<B: Into<Body>>(handler: impl FnOnce(Request<Body>) -> Result<Response<B>, BoxError>) {
    let response = read_request().and_then(handler).and_then(|response| {
        // It would be taken for the status line.
        match response.headers().contains_key("status") {
            true => Err("a response cannot have a header named Status".into()),
            false => Ok(response.map(Into::into)),
        }
    });
    let has_failed = response.is_err();
    let response = response.unwrap_or_else(|error| {
        log(&*error);
        let mut response = Response::new(Body::from("Internal Server Error\n"));
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static("text/plain"));
        response
    });
    if let Err(error) = write_response(response) {
        log(&*error);
        if !disconnect::is_reported() {
            process::abort();
        }
    }
    if has_failed {
        process::exit(1);
    }
}

fn log(error: &dyn std::error::Error) {
    eprintln!("error: {error}");
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        eprintln!("caused by: {cause}");
    }
}

fn read_request() -> Result<Request<Body>, BoxError> {
    let method = env::var("REQUEST_METHOD").map_err(|_| {
        "this call has no HTTP request; upload with --http and use the function's URL"
    })?;
    let version = match env::var("SERVER_PROTOCOL")?.as_str() {
        "HTTP/1.0" => Version::HTTP_10,
        "HTTP/2.0" => Version::HTTP_2,
        _ => Version::HTTP_11,
    };
    let uri = relative_uri(&env::var("REQUEST_URI")?, &env::var("SCRIPT_NAME")?);
    let mut request = Request::builder().method(method.as_str()).uri(uri).version(version);
    let variables = variables::of_request()?;
    // For a body that is still arriving in chunks, CONTENT_LENGTH is only an upper bound.
    let is_chunked = variables.iter().any(|(name, _)| name == "HTTP_TRANSFER_ENCODING");
    let mut len = None;
    for (name, value) in variables {
        let name = match name.strip_prefix("HTTP_") {
            Some("CONTENT_TYPE" | "CONTENT_LENGTH") => continue,
            Some(name) => name.replace('_', "-"),
            None if value.is_empty() => continue,
            None if name == "CONTENT_TYPE" => CONTENT_TYPE.to_string(),
            None if name == "CONTENT_LENGTH" && !is_chunked => {
                len = Some(String::from_utf8_lossy(&value).parse()?);
                CONTENT_LENGTH.to_string()
            }
            None => continue,
        };
        request = request.header(name, value);
    }
    Ok(request.body(Body::from_reader(io::stdin(), len))?)
}

/// Removes the endpoint's base path from a request target. The target may encode the base path
/// differently, so only the number of its segments is used.
fn relative_uri(target: &str, base: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let start = path.match_indices('/').nth(base.matches('/').count());
    format!("{}{query}", start.map_or("/", |(start, _)| &path[start..]))
}

fn write_response(response: Response<Body>) -> Result<(), BoxError> {
    let (mut head, body) = response.into_parts();
    let has_body = ![StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&head.status);
    // A handler may answer HEAD with a length and no body, so its own header takes precedence.
    if let (Some(len), true) = (body.content_length(), has_body) {
        head.headers.entry(CONTENT_LENGTH).or_insert(len.into());
    }
    let mut out = BufWriter::new(Stdout);
    write!(out, "Status: {}\r\n", head.status.as_str())?;
    for (name, value) in &head.headers {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            out.write_all(part)?;
        }
    }
    out.write_all(b"\r\n")?;
    body.until_disconnect().write_to(&mut out)
}

/// stdout without the line buffering of `std`, which would split writes at their last line break.
struct Stdout;

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn fd_write(fd: u32, buffers: *const [usize; 2], count: usize, written: &mut usize) -> i32;
}

impl Write for Stdout {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut written = 0;
        // SAFETY: the host reads the slice, and writes the count.
        match unsafe { fd_write(1, &[data.as_ptr() as usize, data.len()], 1, &mut written) } {
            0 => Ok(written),
            error => Err(io::Error::from_raw_os_error(error)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Query parameters and cookies of a [`Request`].
pub trait RequestExt {
    /// All query parameters in order, decoded.
    fn query_pairs(&self) -> Vec<(String, String)>;

    /// The decoded value of the first query parameter with this name.
    fn query(&self, name: &str) -> Option<String> {
        self.query_pairs().into_iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// The value of the first cookie with this name, as the client sent it.
    fn cookie(&self, name: &str) -> Option<&str>;
}

impl<B> RequestExt for Request<B> {
    fn query_pairs(&self) -> Vec<(String, String)> {
        form_urlencoded::parse(self.uri().query().unwrap_or("").as_bytes()).into_owned().collect()
    }

    fn cookie(&self, name: &str) -> Option<&str> {
        let lines = self.headers().get_all(COOKIE).into_iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut pairs = pairs.filter_map(|pair| std::str::from_utf8(pair).ok()?.split_once('='));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    }
}
