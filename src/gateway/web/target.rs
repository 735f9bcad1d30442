//! Matches a request to a function, by its host or by the first two segments of its path.

use faasm_types::errno::Errno;
use faasm_types::id::FunctionKey;
use http::header::{HOST, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, StatusCode, Version};
use percent_encoding::percent_decode_str;

use crate::error::ApiError;

#[derive(Debug, PartialEq, Eq)]
pub struct RequestTarget {
    pub key: FunctionKey,
    /// The host that the client asked for. Only an HTTP/1.0 client may omit it.
    pub authority: Option<Authority>,
    /// Whether the path starts with the function's name.
    pub is_by_path: bool,
    /// The decoded rest of the path.
    pub path_info: Vec<u8>,
}

impl RequestTarget {
    /// Also sets `Host` if the request names its host in another way, as in HTTP/2.
    pub fn parse(
        head: &mut Parts,
        function_for_host: impl FnOnce(&str) -> Option<FunctionKey>,
    ) -> Result<Self, ApiError> {
        if head.method == Method::CONNECT {
            return Err(ApiError::new(Errno::NoSys, "endpoints do not support CONNECT"));
        }
        let authority = authority(head)?;
        let path = head.uri.path();
        let by_host = authority.as_ref().and_then(|host| function_for_host(host.as_str()));
        let is_by_path = by_host.is_none();
        let (key, rest) = match by_host {
            Some(key) => (key, path),
            None => split_function(path).ok_or_else(|| not_found(true))?,
        };
        Ok(Self { key, authority, is_by_path, path_info: decode_path(rest)? })
    }
}

/// The error for a request that matches no endpoint. A node whose registry may be out of date must
/// not claim that there is none.
pub fn not_found(is_up_to_date: bool) -> ApiError {
    if !is_up_to_date {
        let detail = "this node has no session with a majority of the cluster; use another node";
        return ApiError::new(Errno::Unavailable, detail);
    }
    let detail = "there is no endpoint at this URL; a function that was uploaded with --http is \
                  served at /USER/FUNCTION/";
    ApiError::new(Errno::NoEnt, detail).with_status(StatusCode::NOT_FOUND)
}

fn authority(head: &mut Parts) -> Result<Option<Authority>, ApiError> {
    let invalid = || ApiError::invalid("the request needs exactly one valid Host header");
    if let Some(authority) = head.uri.authority() {
        let value = HeaderValue::from_str(authority.as_str()).map_err(|_| invalid())?;
        head.headers.insert(HOST, value);
    }
    let mut values = head.headers.get_all(HOST).iter();
    match (values.next(), values.next()) {
        (None, _) if head.version == Version::HTTP_10 => Ok(None),
        (Some(value), None) if !value.as_bytes().contains(&b'@') => {
            Authority::try_from(value.as_bytes()).map(Some).map_err(|_| invalid())
        }
        _ => Err(invalid()),
    }
}

/// Splits `/user/function` off a path.
fn split_function(path: &str) -> Option<(FunctionKey, &str)> {
    let (user, rest) = path.strip_prefix('/')?.split_once('/')?;
    let (name, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let [user, name] = [user, name].map(|text| percent_decode_str(text).decode_utf8_lossy());
    Some((FunctionKey::new(&user, &name).ok()?, rest))
}

/// Decodes a path for `PATH_INFO`. Clients resolve dot segments themselves, so a path with one is
/// most likely an attempt to leave a directory that the function serves.
fn decode_path(path: &str) -> Result<Vec<u8>, ApiError> {
    let is_escape = |rest: &str| {
        rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !path.split('%').skip(1).all(is_escape) || !(path.is_empty() || path.starts_with('/')) {
        return Err(ApiError::invalid("the path is not a valid percent-encoded path"));
    }
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    if decoded.contains(&0) {
        return Err(ApiError::invalid("the path contains a NUL"));
    }
    if decoded.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b"..")) {
        return Err(ApiError::invalid("the path contains a `.` or `..` segment"));
    }
    Ok(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(host: &str, uri: &str) -> Result<(String, Vec<u8>), u16> {
        let request = http::Request::get(uri).header(HOST, host).body(()).unwrap();
        let domain = |host: &str| FunctionKey::new("bob", "site").ok().filter(|_| host == "b.test");
        let target = RequestTarget::parse(&mut request.into_parts().0, domain);
        let target = target.map_err(|error| error.status().as_u16())?;
        Ok((target.key.to_string(), target.path_info))
    }

    #[test]
    fn a_domain_takes_precedence_over_the_path() {
        assert_eq!(parse("a.test", "/alice/f"), Ok(("alice/f".into(), Vec::new())));
        assert_eq!(parse("a.test", "/%61lice/f/%ff"), Ok(("alice/f".into(), b"/\xff".to_vec())));
        assert_eq!(parse("b.test", "/alice/f"), Ok(("bob/site".into(), b"/alice/f".to_vec())));
        assert_eq!(parse("a.test", "http://b.test/"), Ok(("bob/site".into(), b"/".to_vec())));
    }

    #[test]
    fn unsafe_paths_and_hosts_are_rejected() {
        for path in ["/a/f/..", "/a/f/%2e%2E/x", "/a/f/..%2Fx", "/a/f/./x", "/a/f/%00", "/a/f/%4"] {
            assert_eq!(parse("a.test", path), Err(400), "{path}");
        }
        for path in ["/", "/alice", "/alice/", "/../f", "/a%2Fb/f"] {
            assert_eq!(parse("a.test", path), Err(404), "{path}");
        }
        assert_eq!(parse("user@a.test", "/a/f"), Err(400));
    }
}
