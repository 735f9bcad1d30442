//! Certificate verification, and which calls share a connection.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls_pki_types::PrivateKeyDer;

use super::server::TestServer;
use super::{NODE, assert_fails, fetch, run, upload_to};

/// Like the output of `openssl req -x509`, the certificate is marked as a CA.
fn ca_params(common_name: &str, alternative_names: &[&str]) -> CertificateParams {
    let names: Vec<String> = alternative_names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn serve(certificate: &rcgen::Certificate, key: &KeyPair) -> TestServer {
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let provider = Arc::new(faasm::tls::crypto_provider());
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = builder.with_single_cert(vec![certificate.der().clone()], key).unwrap();
    TestServer::start("127.0.0.1", Some(Arc::new(config)), |it| match it.path() {
        "/unclean" => it.send_last("HTTP/1.0 200 OK\r\n\r\nsecret"),
        _ => it.respond("200 OK", "secret"),
    })
}

fn upload_trusting(function: &str, pem: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, pem).unwrap();
    let path = file.path().to_str().unwrap();
    upload_to(&NODE, function, &["--net", "127.0.0.1:*", "--net-ca", path]);
}

#[test]
fn a_connection_is_reused_only_by_the_same_user_with_the_same_trust() {
    let (ca, ca_key) = (ca_params("test CA", &[]), KeyPair::generate().unwrap());
    let pem = ca.self_signed(&ca_key).unwrap().pem();
    let (leaf, key) =
        (CertificateParams::new(["127.0.0.1".to_owned()]), KeyPair::generate().unwrap());
    let server = serve(&leaf.unwrap().signed_by(&key, &Issuer::new(ca, ca_key)).unwrap(), &key);
    let url = server.url("/");
    for (function, connections) in [("alice/first", 1), ("alice/second", 1), ("bob/first", 2)] {
        upload_trusting(function, &pem);
        assert_eq!(run(function, &[&url, &url]), "200\nsecret".repeat(2));
        assert_eq!(server.connections(), connections, "{function}");
    }
    assert_fails(&fetch(&[&url]), -103, "--net-ca");
    let by_name = url.replace("127.0.0.1", "localhost");
    assert_fails(&run("alice/first", &[&by_name]), -103, "subject alternative name");
    assert_eq!(run("alice/first", &[&server.url("/unclean")]), "200\nsecret");
}

#[test]
fn a_self_signed_certificate_is_trusted_for_its_names_and_validity_period() {
    let mut expired = ca_params("expired", &["localhost"]);
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let cases = [
        (ca_params("server", &["localhost"]), "200\nsecret"),
        (ca_params("localhost", &[]), "200\nsecret"),
        (ca_params("localhost", &["other.invalid"]), "subject alternative name"),
        (ca_params("other.invalid", &[]), "subject alternative name"),
        (expired, "renew the certificate"),
    ];
    let key = KeyPair::generate().unwrap();
    let cases = cases.map(|(params, expected)| (params.self_signed(&key).unwrap(), expected));
    upload_trusting("alice/pinned", &cases.iter().map(|it| it.0.pem()).collect::<String>());
    let get = |server: TestServer| {
        run("alice/pinned", &[&server.url("/").replace("127.0.0.1", "localhost")])
    };
    for (certificate, expected) in &cases {
        let output = get(serve(certificate, &key));
        assert!(output.contains(expected), "{expected} in {output}");
    }
    let other_key = KeyPair::generate().unwrap();
    let impostor = ca_params("server", &["localhost"]).self_signed(&other_key).unwrap();
    assert_fails(&get(serve(&impostor, &other_key)), -103, "--net-ca");
}
