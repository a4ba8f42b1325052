//! Documents from mock servers and proxies on loopback. No test reads the environment of its process.

use super::*;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const DOCUMENT: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nkeys";

fn no_variables(_: &str) -> Option<String> {
    None
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

/// Reads the head of a request and answers it. Returns the head in small letters.
async fn answer(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), answer: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a request"));
    }
    stream.write_all(answer.as_bytes()).await.expect("it is read");
    stream.flush().await.expect("it is read");
    String::from_utf8(head).expect("a text").to_ascii_lowercase()
}

/// Asks a server that gives these answers, one for each connection. Returns the outcome, and the requests that it has got.
async fn ask(answers: &[&str], limit: usize) -> (Result<Vec<u8>, GetError>, Vec<String>) {
    let (listener, address) = listen().await;
    let source = Source::new(&format!("http://{address}/realm/keys?a=1"), None).expect("it is on this machine");
    let serves = async {
        let mut requests = Vec::new();
        for text in answers {
            requests.push(answer(&mut listener.accept().await.expect("a client").0, text).await);
        }
        requests
    };
    tokio::join!(get_with(&source, limit, &no_variables), serves)
}

fn redirect(location: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
}

#[test]
fn only_addresses_that_nobody_can_change_on_the_way_are_taken() {
    let source = |address: &str| Source::new(address, None).is_ok();
    assert!(source("https://issuer.example/keys") && source("http://127.0.0.1:1/") && source("http://[::1]/"));
    for address in ["http://issuer.example/keys", "ftp://127.0.0.1/", "keys.json", "", "https://"] {
        assert!(!source(address), "{address}");
    }
}

#[tokio::test]
async fn a_request_says_who_asks_and_its_answer_is_read_up_to_a_limit() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
    for text in [chunked, "HTTP/1.0 200 OK\r\n\r\nabcde"] {
        let (document, requests) = ask(&[text], 5).await;
        assert_eq!(document.expect("a document"), b"abcde");
        assert!(requests[0].starts_with("get /realm/keys?a=1 http/1.1\r\n"), "{requests:?}");
        assert!(requests[0].contains("\r\nuser-agent: seawall/"), "{requests:?}");
    }
    assert!(matches!(ask(&[chunked], 4).await.0, Err(GetError::Length { limit: 4 })));
    let forbidden = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n";
    assert!(matches!(ask(&[forbidden], 5).await.0, Err(GetError::Status(403))));
}

#[tokio::test]
async fn a_page_is_returned_with_any_status_if_it_is_http_and_within_the_limit() {
    let page = async |text: &str, limit| {
        let (listener, address) = listen().await;
        let serves = async { answer(&mut listener.accept().await.expect("a client").0, text).await };
        let (page, request) =
            tokio::join!(get_page(address.parse().expect("an address"), "/readyz?a=1", limit), serves);
        assert!(request.starts_with("get /readyz?a=1 http/1.1\r\n"), "{request}");
        page
    };
    let fenced = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 6\r\n\r\nfenced";
    assert_eq!(page(fenced, 6).await.expect("a page"), (503, b"fenced".to_vec()));
    assert_eq!(page(&redirect("/other"), 6).await.expect("a page"), (302, Vec::new()));
    assert!(matches!(page(fenced, 5).await, Err(GetError::Length { limit: 5 })));
    assert!(matches!(page("SSH-2.0\r\n\r\n", 6).await, Err(GetError::Failed(_))));
}

#[tokio::test]
async fn an_abandoned_upload_is_not_sent_to_its_end() {
    const SIZE: usize = 64 << 20;
    let (listener, address) = listen().await;
    let client = Client::pooled(Dialer::plain(DEADLINE), 1, DEADLINE);
    let request = Request::put(format!("http://{address}/")).body(Full::new(Bytes::from(vec![0; SIZE])));
    let reads_head = async {
        let (mut stream, _) = listener.accept().await.expect("a client");
        answer(&mut stream, "").await;
        stream
    };
    let mut stream = tokio::select! {
        biased;
        outcome = client.send(request.expect("a request")) => panic!("nobody has answered: {outcome:?}"),
        stream = reads_head => stream,
    };
    let received = stream.read_to_end(&mut Vec::new()).await.expect("the client closes the connection");
    assert!(received < SIZE, "{received}");
}

#[tokio::test]
async fn a_refused_upload_is_not_sent_to_its_end() {
    const SIZE: usize = 64 << 20;
    let (listener, address) = listen().await;
    let client = Client::pooled(Dialer::plain(DEADLINE), 1, DEADLINE);
    let request = Request::put(format!("http://{address}/")).body(Full::new(Bytes::from(vec![0; SIZE])));
    let refuses = async {
        let (mut stream, _) = listener.accept().await.expect("a client");
        answer(&mut stream, "HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno").await;
        stream
    };
    let (response, mut stream) = tokio::join!(client.send(request.expect("a request")), refuses);
    assert_eq!(read_body(response.expect("a refusal"), 10).await.expect("its reason"), b"no");
    let received = stream.read_to_end(&mut Vec::new()).await.expect("the client closes the connection");
    assert!(received < SIZE, "{received}");
}

#[tokio::test]
async fn a_few_redirects_are_followed() {
    let (document, requests) = ask(&[&redirect("certs"), &redirect("/jwks#top"), DOCUMENT], 5).await;
    assert_eq!(document.expect("a document"), b"keys");
    assert!(requests[1].starts_with("get /realm/certs ") && requests[2].starts_with("get /jwks "), "{requests:?}");
    let again = redirect("/again");
    assert!(matches!(ask(&[again.as_str(); REDIRECTS_MAX + 1], 5).await.0, Err(GetError::Redirects)));
}

#[test]
fn a_redirect_never_leaves_tls() {
    let from = Uri::from_static("https://issuer.example/keys");
    let to = |location| redirected(&from, location).ok().map(|address| address.to_string());
    assert_eq!(to("https://cdn.example/k").as_deref(), Some("https://cdn.example/k"));
    assert_eq!(to("//cdn.example/k").as_deref(), Some("https://cdn.example/k"));
    assert_eq!(to("/k?from=https://a.example").as_deref(), Some("https://issuer.example/k?from=https://a.example"));
    for location in ["http://issuer.example/keys", "http://127.0.0.1/keys", "ftp://issuer.example/keys"] {
        assert_eq!(to(location), None, "{location}");
    }
}

#[test]
fn the_systems_certificates_are_found_where_distributions_keep_them() {
    let found = |present: &'static str| system_ca(&no_variables, |path| path == Path::new(present));
    for path in ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"] {
        assert_eq!(found(path).expect("it is there"), Path::new(path));
    }
    assert!(matches!(found("/elsewhere"), Err(GetError::NoCa)));
    let named = |name: &str| (name == "SSL_CERT_FILE").then(|| "/own.pem".to_owned());
    assert_eq!(system_ca(&named, |_| true).expect("it is named"), Path::new("/own.pem"));
}

fn new_ca() -> (rcgen::CertifiedIssuer<'static, rcgen::KeyPair>, tempfile::NamedTempFile) {
    let mut authority = rcgen::CertificateParams::default();
    authority.distinguished_name.push(rcgen::DnType::CommonName, "a CA");
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = rcgen::CertifiedIssuer::self_signed(authority, rcgen::KeyPair::generate().expect("a key"));
    let authority = authority.expect("a CA");
    let ca = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&ca, authority.pem()).expect("it is writable");
    (authority, ca)
}

/// Asks `issuer.example` through a mock proxy, which plays that server itself once `greet` has opened the tunnel.
async fn through_proxy<T>(scheme: &str, greet: impl AsyncFnOnce(&mut TcpStream) -> T) -> T {
    let key = rcgen::KeyPair::generate().expect("a key");
    let (authority, ca) = new_ca();
    let names = rcgen::CertificateParams::new(["issuer.example".to_owned()]).expect("a name");
    let chain = vec![names.signed_by(&key, &authority).expect("a certificate").der().clone()];
    #[expect(deprecated, reason = "Seawall uses ring, which has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("they are supported").with_no_client_auth();
    let config = config.with_single_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into());
    let acceptor = TlsAcceptor::from(Arc::new(config.expect("the key fits")));

    let (listener, address) = listen().await;
    let variables = |name: &str| (name == "HTTPS_PROXY").then(|| format!("{scheme}{address}"));
    let source = Source::new("https://issuer.example/keys", Some(ca.path().into())).expect("an address");
    let serves = async {
        let (mut stream, _) = listener.accept().await.expect("a client");
        let greeted = greet(&mut stream).await;
        let request = answer(&mut acceptor.accept(stream).await.expect("TLS"), DOCUMENT).await;
        assert!(request.contains("\r\nhost: issuer.example\r\n") && !request.contains("authorization"), "{request}");
        greeted
    };
    let (document, greeted) = tokio::join!(get_with(&source, 5, &variables), serves);
    assert_eq!(document.expect("a document"), b"keys");
    greeted
}

#[tokio::test]
async fn an_http_proxy_is_asked_for_a_tunnel_with_its_password() {
    let greet = async |stream: &mut TcpStream| answer(stream, "HTTP/1.1 200 Connection established\r\n\r\n").await;
    let request = through_proxy("http://ann:p%40ss@", greet).await;
    assert!(request.starts_with("connect issuer.example:443 http/1.1\r\n"), "{request}");
    // That is ann:p@ss.
    let login = "proxy-authorization: Basic YW5uOnBAc3M=".to_ascii_lowercase();
    assert!(request.contains(&login) && request.contains("user-agent: seawall/"), "{request}");
}

#[tokio::test]
async fn a_socks_proxy_is_asked_for_the_server_by_its_name() {
    let greet = async |stream: &mut TcpStream| {
        let (mut methods, mut request) = ([0; 3], [0; 21]);
        stream.read_exact(&mut methods).await.expect("a greeting");
        stream.write_all(&[5, 0]).await.expect("it is read");
        stream.read_exact(&mut request).await.expect("a request");
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.expect("it is read");
        request
    };
    assert_eq!(&through_proxy("socks5h://", greet).await, b"\x05\x01\x00\x03\x0eissuer.example\x01\xbb");
}

#[tokio::test]
async fn the_refusal_of_a_proxy_names_it() {
    let (listener, address) = listen().await;
    let variables = |name: &str| (name == "all_proxy").then(|| format!("ann:hunter2@{address}"));
    let (_, ca) = new_ca();
    let source = Source::new("https://issuer.example/keys", Some(ca.path().into())).expect("an address");
    let serves = async { answer(&mut listener.accept().await.expect("a client").0, "HTTP/1.1 407 No\r\n\r\n").await };
    let error = tokio::join!(get_with(&source, 5, &variables), serves).0.expect_err("it refuses").to_string();
    assert!(error.starts_with(&format!("the proxy {address} of all_proxy: ")), "{error}");
    assert!(error.contains("authorization required") && !error.contains("hunter2"), "{error}");
}
