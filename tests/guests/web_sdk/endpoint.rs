//! The routes that endpoint.c shares with the Rust crate.

use std::thread::sleep;
use std::time::Duration;

use faasm::http::{self, Body, BoxError, Event, Request, RequestExt, Response};

fn main() {
    std::env::set_var("HTTP_ASSIGNED", "variable");
    http::serve(handle);
}

fn handle(request: Request<Body>) -> Result<Response<Body>, BoxError> {
    let header = |name| request.headers().get(name).map_or("none", |it| it.to_str().unwrap());
    let cookie = |name| request.cookie(name).unwrap_or("none");
    let response = Response::builder();
    Ok(match request.uri().path() {
        "/variables" => {
            let headers = ["password", "assigned", "content-type", "cookie"].map(header).join(" ");
            response.body(format!("{headers} {}", std::env::var("HTTP_PASSWORD")?).into())?
        }
        "/login" => response
            .status(303)
            .header("set-cookie", "id=a=1; HttpOnly")
            .header("set-cookie", "theme=dark; Expires=Fri, 01 Jan 2100 00:00:00 GMT")
            .header("location", "page")
            .body(Body::empty())?,
        "/page" => response
            .header("content-type", "text/html")
            .body(format!("<h1>{} {}</h1>", cookie("id"), cookie("theme")).into())?,
        "/events" => send_events(header("last-event-id").to_owned()),
        "/ticks" => http::event_stream(|events| {
            loop {
                events.send("tick")?;
                sleep(Duration::from_millis(10));
            }
        }),
        "/download" => response.body(Body::from_reader(std::io::repeat(0), None))?,
        "/echo" => response.body(request.into_body().bytes()?.into())?,
        "/truncated" => response.body(Body::from_fn(|out| {
            out.write_all(b"part")?;
            out.flush()?;
            sleep(Duration::from_millis(200));
            Err("the body failed".into())
        }))?,
        "/fail" => return Err("a secret detail".into()),
        path => {
            let query = |name| request.query(name).unwrap_or_else(|| "none".to_owned());
            let pairs = request.query_pairs().into_iter().map(|(k, v)| format!("[{k}={v}]"));
            let lines = [
                format!("{} {path}", request.method()),
                pairs.collect(),
                format!("{} {}", query("a"), query("missing")),
                format!("{} {} {}", header("x-note"), header("x-not"), header("content-type")),
                format!("{} {}", cookie("id"), cookie("i")),
                request.into_body().text()?,
            ];
            response.status(201).body(lines.join("\n").into())?
        }
    })
}

fn send_events(last: String) -> Response<Body> {
    http::event_stream(move |events| {
        assert!(events.send(Event::new("").name("a\ndata: injected")).is_err());
        if last == "none" {
            return Ok(events.send(Event::new("one\r\ntwo\rthree\n").name("first").id("7"))?);
        }
        events.send(last)?;
        sleep(Duration::from_secs(600));
        Ok(())
    })
}
