//! Each HTTP request runs `main` in a fresh instance. `cargo doc --open` documents the `faasm` crate.

use faasm::http::{Body, BoxError, Request, RequestExt, Response};

fn main() {
    faasm::http::serve(handle);
}

fn handle(request: Request<Body>) -> Result<Response<Body>, BoxError> {
    // stdout is the response, so log with `eprintln!`.
    eprintln!("{} {}", request.method(), request.uri());

    let response = Response::builder().header("content-type", "text/plain; charset=utf-8");
    if request.uri().path() != "/" {
        return Ok(response.status(404).body("Not found\n".into())?);
    }
    let name = request.query("name");
    Ok(response.body(format!("Hello, {}!\n", name.as_deref().unwrap_or("world")).into())?)
}
