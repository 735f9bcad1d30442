//! Uses the crate's HTTP client against endpoint.c, whose URL is the argument.

use std::io::{Cursor, ErrorKind};
use std::time::Duration;

use faasm::http::{self, Body, BoxError, Client, Request, Uri};
use faasm::Error;

fn main() -> Result<(), BoxError> {
    let base = std::env::args().nth(1).ok_or("no URL")?;
    let url = |path: &str| format!("{base}{path}");

    let response = http::send(Request::put(url("a?a=1")).header("x-note", "hi").body("text")?)?;
    assert_eq!(response.status(), 201);
    assert_eq!(
        response.into_body().text()?,
        "PUT /a\n[a=1]\n1 none\nhi none none\nnone none\ntext"
    );
    assert_eq!(http::get(url("fail"))?.status(), 500);

    let followed = http::get(url("login"))?;
    assert_eq!(followed.extensions().get::<Uri>().ok_or("no URL")?.to_string(), url("page"));
    let redirect = Client::new().max_redirects(0).get(url("login"))?;
    assert_eq!(redirect.headers().get_all("set-cookie").iter().count(), 2);

    let large: Vec<u8> = (0..1_000_000).map(|n| (n % 251) as u8).collect();
    let copy = large.clone();
    for body in [
        Body::from_reader(Cursor::new(large.clone()), Some(1_000_000)),
        Body::from_fn(move |out| Ok(copy.chunks(999).try_for_each(|it| out.write_all(it))?)),
        http::send(Request::post(url("echo")).body(large.clone())?)?.into_body(),
    ] {
        assert!(http::send(Request::post(url("echo")).body(body)?)?.into_body().bytes()? == large);
    }
    for body in [Body::from_fn(|_| Err("failed".into())), Body::from_reader(&b"ab"[..], Some(3))] {
        let failed = http::send(Request::post(url("echo")).body(body)?);
        assert_eq!(failed.unwrap_err().kind(), Error::Io);
    }

    let start = |path| Client::new().start(Request::get(url(path)).body(()).unwrap());
    let mut pending = vec![start("hang")?, start("page")?];
    assert_eq!(http::wait_any(&pending, None)?, 1);
    assert_eq!(pending.remove(1).wait()?.status(), 200);
    assert_eq!(http::wait_any(&pending, Some(Duration::ZERO)), Err(Error::TimedOut));

    let impatient = Client::new().timeout(Duration::from_millis(50));
    assert_eq!(impatient.get(url("hang")).unwrap_err().kind(), Error::TimedOut);
    assert_eq!(http::get("http://127.0.0.1:1/").unwrap_err().kind(), Error::NotPermitted);
    assert_eq!(http::get(base.replace("http:", "https:")).unwrap_err().kind(), Error::Tls);
    assert_eq!(http::get("not a URL").unwrap_err().kind(), Error::InvalidArgument);
    let truncated = http::get(url("truncated"))?.into_body().text();
    assert_eq!(truncated.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    Ok(faasm::set_output("all is well")?)
}
