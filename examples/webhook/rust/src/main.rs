//! A webhook: verifies a delivery's signature, forwards it to a service, counts it in the state, and
//! answers with JSON. `docs/guides/serving-http.md` shows how to run it.

use std::env;
use std::time::Duration;

use faasm::http::{Body, BoxError, Client, HeaderMap, Method, Request, Response};
use hmac::{Hmac, Mac};
use serde_json::json;

fn main() {
    faasm::http::serve(handle);
}

fn handle(request: Request<Body>) -> Result<Response<String>, BoxError> {
    let secret = env::var("WEBHOOK_SECRET").map_err(|_| "WEBHOOK_SECRET must be set")?;
    let service = env::var("SERVICE_URL").map_err(|_| "SERVICE_URL must be set")?;
    if request.method() != Method::POST {
        let mut response = reply(405, json!({ "error": "use POST" }))?;
        response.headers_mut().insert("allow", "POST".parse()?);
        return Ok(response);
    }
    let (head, body) = request.into_parts();
    let body = body.bytes()?;
    if verify(&secret, &head.headers, &body).is_none() {
        return reply(401, json!({ "error": "invalid signature" }));
    }

    let delivery = Request::post(&service).header("content-type", "application/json").body(body)?;
    let status = match Client::new().timeout(Duration::from_secs(10)).send(delivery) {
        Ok(response) if response.status().is_success() => response.status().as_u16(),
        failed => {
            eprintln!("{service}: {:?}", failed.map(|response| response.status()));
            return reply(502, json!({ "error": "the service failed" }));
        }
    };
    reply(202, json!({ "count": increment(faasm::Value::new("deliveries"))?, "service": status }))
}

fn reply(status: u16, json: serde_json::Value) -> Result<Response<String>, BoxError> {
    let response = Response::builder().status(status).header("content-type", "application/json");
    Ok(response.body(json.to_string())?)
}

fn verify(secret: &str, headers: &HeaderMap, body: &[u8]) -> Option<()> {
    let signature = headers.get("x-hub-signature-256")?.to_str().ok()?.strip_prefix("sha256=")?;
    let mac = Hmac::<sha2::Sha256>::new_from_slice(secret.as_bytes()).ok()?;
    mac.chain_update(body).verify_slice(&hex::decode(signature).ok()?).ok()
}

fn increment(value: faasm::Value) -> faasm::Result<u64> {
    let guard = value.global_lock().write()?;
    let memory = value.map_or_create(8)?;
    value.pull()?;
    let mut bytes = [0; 8];
    memory.read(0, &mut bytes);
    let count = u64::from_le_bytes(bytes) + 1;
    memory.write(0, &count.to_le_bytes());
    value.push()?;
    guard.unlock()?;
    Ok(count)
}
