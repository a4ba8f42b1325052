//! The kinds of certificates that people have: of version 1, self-signed, with P-521 keys. Each is accepted in TLS 1.2 and 1.3, and each
//! way to fake one is refused with its true reason.

use super::certificates::{CLUSTER, identity, put};
use super::issuing::*;
use super::setup::{call, listen};
use crate::channel::Dialer;
use crate::peer::Guard;
use crate::tls::algorithms::provider;
use crate::tls::handshake::tls_reason;
use crate::tls::leaf::Leaf;
use crate::tls::trust::Trust;
use crate::tls::verify::DialledHost;
use crate::tls::{Acceptor, AllowedPeers, Credentials, ExpectedPeer, Files, KeyPair, MinVersion, TlsError, Use};
use protocol::identity::NodeRole;
use protocol::ids::BrokerId;
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection, SignatureScheme};
use std::path::Path;
use std::sync::Arc;

const HOST: &str = "b1.example.org";

fn files(folder: &Path, chain: &[&Issued], trusted: &[&Issued]) -> Files {
    let (cert, key, cas) = (folder.join("own.pem"), folder.join("own.key"), folder.join("ca.pem"));
    put(&cert, &pem_of(chain));
    put(&key, &pem("PRIVATE KEY", &chain[0].key.pkcs8()));
    put(&cas, &pem_of(trusted));
    let ca = (!trusted.is_empty()).then_some(cas);
    Files { ca, pair: Some(KeyPair { cert, key }), min_version: MinVersion::Tls12, ..Files::default() }
}

fn listener(chain: &[&Issued], trusted: &[&Issued]) -> Arc<ServerConfig> {
    let folder = tempfile::tempdir().expect("a folder");
    let credentials = Credentials::load(files(folder.path(), chain, trusted), Use::Listener);
    credentials.expect("the listener's own files").server(false).expect("it is a listener")
}

fn client(
    version: &'static rustls::SupportedProtocolVersion,
    trusted: &[&Issued],
    own: Option<CertifiedKey>,
) -> Arc<ClientConfig> {
    let trust = Arc::new(Trust::new(Path::new("ca.pem"), pem_of(trusted).as_bytes()).expect("certificates"));
    let builder =
        ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[version]).expect("a version");
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(DialledHost { trust }));
    Arc::new(match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    })
}

/// Makes a handshake in memory. The error is that of the side that fails first.
fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), Error> {
    let mut from = Connection::from(ClientConnection::new(client, HOST.try_into().expect("a name"))?);
    let mut to = Connection::from(ServerConnection::new(server)?);
    while from.is_handshaking() || to.is_handshaking() {
        assert!(from.wants_write(), "each side waits for the other");
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).expect("memory");
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).expect("memory");
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(())
}

/// What a listener that trusts these certificates says to a client with this chain, in both versions of TLS.
fn as_client(chain: &[&Issued], trusted: &[&Issued]) -> &'static str {
    let broker = v3("broker", &[host(HOST)]).self_signed();
    let server = listener(&[&broker], trusted);
    let outcomes = [&TLS12, &TLS13].map(|version| {
        let made = handshake(client(version, &[&broker], Some(presented(chain))), Arc::clone(&server));
        made.map_or_else(|error| tls_reason(&error), |()| "accepted")
    });
    assert_eq!(outcomes[0], outcomes[1], "TLS 1.2 and 1.3 differ");
    outcomes[0]
}

/// Whether a client that trusts these certificates accepts a broker with this chain, in both versions of TLS.
fn as_broker(chain: &[&Issued], trusted: &[&Issued]) -> Result<(), String> {
    let server =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().expect("versions");
    let server =
        Arc::new(server.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(presented(chain)))));
    let [old, new] = [&TLS12, &TLS13].map(|version| {
        handshake(client(version, trusted, None), Arc::clone(&server)).map_err(|error| format!("{error:?}"))
    });
    assert_eq!(old.is_ok(), new.is_ok(), "TLS 1.2 and 1.3 differ: {old:?}, {new:?}");
    new
}

fn root() -> Issued {
    v3("root", &[ca(true)]).self_signed()
}

#[test]
fn version_1_works_for_clients_brokers_and_roots() {
    for root in [root(), v1("root").self_signed()] {
        let middle = v3("middle", &[ca(true)]).signed_by(&root);
        assert_eq!(as_client(&[&v1("shop").signed_by(&root)], &[&root]), "accepted");
        assert_eq!(as_client(&[&v1("shop").signed_by(&middle), &middle, &root], &[&root]), "accepted");
        let broker = v1(HOST).signed_by(&root);
        for version in [&TLS12, &TLS13] {
            assert_eq!(handshake(client(version, &[&root], None), listener(&[&broker], &[])), Ok(()));
        }
    }
}

#[test]
fn a_certificate_of_version_1_gets_every_check() {
    let (root, namesake, other) = (root(), root(), v1("other").self_signed());
    let good = v1("shop").signed_by(&root);
    let dated = |years| Draft { years, ..v1("shop") }.signed_by(&root);
    for (certificate, reason) in [
        (good.clone().renamed("boss"), "certificate_signature"),
        (v1("shop").signed_by(&namesake), "certificate_signature"),
        (Issued { key: Key::new(Curve::P256), ..good }, "certificate"),
        (dated((2020, 2021)), "certificate_expired"),
        (dated((2119, 2120)), "certificate_not_yet_valid"),
        (Draft { hash: Hash::Sha1, ..v1("shop") }.signed_by(&root), "certificate_algorithm"),
        (v1("shop").self_signed(), "unknown_ca"),
    ] {
        assert_eq!(as_client(&[&certificate], &[&root]), reason);
    }
    assert_eq!(as_client(&[&v1("shop").signed_by(&other), &other], &[&root]), "unknown_ca");
    let expired = Draft { years: (2020, 2021), ..v3("middle", &[ca(true)]) }.signed_by(&root);
    assert_eq!(as_client(&[&v1("shop").signed_by(&expired), &expired], &[&root]), "certificate_expired");
}

#[test]
fn a_short_rsa_key_is_not_mistaken_for_a_forgery() {
    let (root, short) = (root(), Draft { has_short_key: true, ..v3("short", &[ca(true)]) });
    let (middle, short) = (short.clone().signed_by(&root), short.self_signed());
    assert_eq!(as_client(&[&middle], &[&root]), "certificate_algorithm");
    assert_eq!(as_client(&[&v1("shop").signed_by(&short)], &[&short]), "certificate_algorithm");
    assert_eq!(as_client(&[&v1("shop").signed_by(&middle), &middle], &[&root]), "certificate_algorithm");
    assert_eq!(as_client(&[&v1("shop").signed_by(&root).renamed("boss")], &[&root, &short]), "certificate_signature");
}

#[test]
fn only_a_ca_can_issue_certificates() {
    let root = root();
    let (old, new) = (v1("shop").signed_by(&root), v3("shop", &[ca(false)]).signed_by(&root));
    let stand_in = Issued { der: Leaf::new(&old.der).der.to_vec(), ..old.clone() };
    for admin in [v1("admin"), v3("admin", &[ca(false)])] {
        let by = |issuer| admin.clone().signed_by(issuer);
        assert_eq!(as_client(&[&by(&old), &old], &[&root]), "unknown_ca");
        assert_eq!(as_client(&[&by(&old), &old], &[&root, &old]), "unknown_ca");
        assert_eq!(as_client(&[&by(&old), &stand_in], &[&root]), "certificate_issuer");
        assert_eq!(as_client(&[&by(&new), &new], &[&root]), "certificate_issuer");
    }
    assert_eq!(as_client(&[&stand_in], &[&root]), "certificate_signature");
    for trusted in [
        v3("shop", &[ca(false)]).self_signed(),
        v3("shop", &[host(HOST)]).signed_by(&root),
        v3("shop", &[for_handshakes()]).self_signed(),
        v3("shop", &[ca(true), for_handshakes()]).self_signed(),
    ] {
        assert_eq!(as_client(&[&trusted], &[&trusted]), "accepted");
        assert_eq!(as_client(&[&v1("admin").signed_by(&trusted)], &[&trusted]), "unknown_ca");
    }
}

#[test]
fn a_certificate_in_the_ca_file_is_trusted_without_its_issuer() {
    let root = root();
    for draft in [v1(HOST), v3("x", &[host(HOST)])] {
        let own = draft.clone().signed_by(&root);
        assert_eq!(as_client(&[&own], &[&own]), "accepted");
        assert_eq!(as_broker(&[&own], &[&own]), Ok(()));
        assert_eq!(as_client(&[&draft.on(Curve::P256).signed_by(&root)], &[&own]), "unknown_ca");
        assert_eq!(as_client(&[&Issued { key: Key::new(Curve::P256), ..own.clone() }], &[&own]), "certificate");
    }
    for (draft, reason) in [
        (Draft { years: (2020, 2021), ..v1("shop") }, "certificate_expired"),
        (Draft { years: (2119, 2120), ..v1("shop") }, "certificate_not_yet_valid"),
        (v3("shop", &[for_servers()]), "certificate_purpose"),
    ] {
        let own = draft.signed_by(&root);
        assert_eq!(as_client(&[&own], &[&own]), reason);
    }
    let elsewhere = v1("b2.example.org").signed_by(&root);
    assert!(as_broker(&[&elsewhere], &[&elsewhere]).is_err_and(|error| error.contains("NotValidForName")));
}

#[test]
fn a_self_signed_certificate_works_only_if_it_is_trusted() {
    let root = root();
    for draft in [v1(HOST), v3(HOST, &[ca(true)]), v3("x", &[ca(true), host(HOST)]), v3("x", &[host(HOST), ca(false)])]
    {
        let own = draft.clone().self_signed();
        assert_eq!(as_client(&[&own], &[&root, &own]), "accepted");
        assert_eq!(as_broker(&[&own], &[&root, &own]), Ok(()));
        assert_eq!(as_client(&[&own], &[&root]), "unknown_ca");
        assert!(as_broker(&[&own], &[&root]).is_err_and(|error| error.contains("UnknownIssuer")));
        let namesake = draft.clone().on(Curve::P256).self_signed();
        assert!(["certificate_signature", "unknown_ca"].contains(&as_client(&[&namesake], &[&own])));
        let stolen = Issued { key: Key::new(Curve::P256), ..own.clone() };
        assert_eq!(as_client(&[&stolen], &[&own]), "certificate");
        assert!(as_broker(&[&stolen], &[&own]).is_err_and(|error| error.contains("BadSignature")));
        let expired = Draft { years: (2020, 2021), ..draft }.self_signed();
        assert_eq!(as_client(&[&expired], &[&expired]), "certificate_expired");
    }
}

#[test]
fn a_certificate_that_is_marked_as_a_ca_keeps_its_other_extensions() {
    let root = root();
    let with = |extension| v3("shop", &[extension, ca(true)]).signed_by(&root);
    assert_eq!(as_client(&[&with(host(HOST))], &[&root]), "accepted");
    assert_eq!(as_client(&[&with(host(HOST)).renamed("boss")], &[&root]), "certificate_signature");
    assert_eq!(as_client(&[&with(for_servers())], &[&root]), "certificate_purpose");
    assert_eq!(as_client(&[&with(unknown())], &[&root]), "certificate_invalid");
}

#[test]
fn the_common_name_is_the_host_only_if_nothing_else_names_or_limits_hosts() {
    let (root, limited) = (root(), v3("limited", &[ca(true), only_for("example.com")]));
    for name in [HOST, "B1.Example.ORG", "*.example.org"] {
        assert_eq!(as_broker(&[&v1(name).signed_by(&root)], &[&root]), Ok(()), "{name}");
    }
    let is_refused =
        |chain: &[&Issued], trusted| as_broker(chain, &[trusted]).is_err_and(|error| error.contains("NotValidForName"));
    for draft in [v1("b2.example.org"), v1("*.org"), v1("*"), v1("example.org"), v3(HOST, &[host("b2.example.org")])] {
        assert!(is_refused(&[&draft.clone().signed_by(&root)], &root), "{}", draft.name);
    }
    let (middle, limited) = (limited.clone().signed_by(&root), limited.self_signed());
    assert!(is_refused(&[&v1(HOST).signed_by(&middle), &middle], &root));
    assert!(is_refused(&[&v1(HOST).signed_by(&limited)], &limited));
}

#[test]
fn a_ca_may_sign_with_any_curve_and_hash() {
    use {Curve::*, Hash::*};
    for (curve, hash) in [(P521, Sha256), (P521, Sha384), (P521, Sha512), (P256, Sha512), (P384, Sha512)] {
        let root = v3("root", &[ca(true)]).on(curve).self_signed();
        let shop = Draft { hash, ..v3("shop", &[ca(false)]) }.signed_by(&root);
        assert_eq!(as_client(&[&shop], &[&root]), "accepted", "{curve:?}, {hash:?}");
        assert_eq!(as_client(&[&shop.renamed("boss")], &[&root]), "certificate_signature", "{curve:?}, {hash:?}");
    }
}

#[test]
fn clients_and_brokers_may_have_p521_keys() {
    let root = root();
    let own = v3("x", &[host(HOST)]).on(Curve::P521).signed_by(&root);
    assert_eq!(as_client(&[&own], &[&root]), "accepted");
    let stolen = Issued { key: Key::new(Curve::P521), ..own.clone() };
    assert_eq!(as_client(&[&stolen], &[&root]), "certificate");
    assert!(as_broker(&[&stolen], &[&root]).is_err_and(|error| error.contains("BadSignature")));

    let folder = tempfile::tempdir().expect("a folder");
    let files = files(folder.path(), &[&own], &[]);
    for (label, key) in [("PRIVATE KEY", own.key.pkcs8()), ("EC PRIVATE KEY", own.key.sec1())] {
        put(&folder.path().join("own.key"), &pem(label, &key));
        let server = Credentials::load(files.clone(), Use::Listener).expect(label).server(false).expect("a listener");
        for version in [&TLS12, &TLS13] {
            assert_eq!(handshake(client(version, &[&root], None), Arc::clone(&server)), Ok(()));
        }
    }
}

/// Signs with the hash of a scheme, whatever the curve of the key is.
#[derive(Debug, Clone)]
struct AnyCurve(Key, SignatureScheme, Hash);

impl SigningKey for AnyCurve {
    fn choose_scheme(&self, _: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        Some(Box::new(self.clone()))
    }

    fn algorithm(&self) -> rustls::SignatureAlgorithm {
        rustls::SignatureAlgorithm::ECDSA
    }
}

impl Signer for AnyCurve {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.0.sign(self.2, message))
    }

    fn scheme(&self) -> SignatureScheme {
        self.1
    }
}

#[test]
fn a_scheme_fixes_the_curve_in_tls_1_3_but_not_in_tls_1_2() {
    let root = root();
    let server = listener(&[&v1(HOST).signed_by(&root)], &[&root]);
    for (curve, scheme, hash) in [
        (Curve::P521, SignatureScheme::ECDSA_NISTP384_SHA384, Hash::Sha384),
        (Curve::P256, SignatureScheme::ECDSA_NISTP521_SHA512, Hash::Sha512),
    ] {
        let shop = v1("shop").on(curve).signed_by(&root);
        let own = CertifiedKey::new(vec![shop.der.into()], Arc::new(AnyCurve(shop.key, scheme, hash)));
        let made = |version| handshake(client(version, &[&root], Some(own.clone())), Arc::clone(&server));
        assert_eq!(made(&TLS12), Ok(()));
        assert_eq!(made(&TLS13).map_err(|error| tls_reason(&error)), Err("certificate_algorithm"));
    }
}

#[test]
fn a_key_is_called_wrong_only_if_it_is() {
    let (root, folder) = (root(), tempfile::tempdir().expect("a folder"));
    for curve in [Curve::P256, Curve::P521] {
        let wrong = Issued { key: Key::new(curve), ..v1(HOST).on(curve).signed_by(&root) };
        let loaded = Credentials::load(files(folder.path(), &[&wrong], &[]), Use::Listener);
        assert!(matches!(loaded, Err(TlsError::KeyMismatch { .. })), "{loaded:?}");
    }
    let node = Use::Node(identity(CLUSTER, NodeRole::Broker, 1));
    let loaded = Credentials::load(files(folder.path(), &[&v1(HOST).signed_by(&root)], &[&root]), node);
    assert!(loaded.is_err_and(|error| error.to_string().contains("no URI name")), "version 1 cannot name a node");
}

#[tokio::test]
async fn nodes_and_applications_use_these_kinds_too() {
    let (root, folder) = (v1("root").self_signed(), tempfile::tempdir().expect("a folder"));
    let me = |id| identity(CLUSTER, NodeRole::Broker, id);
    let one = v3("127.0.0.1", &[uri(&me(1).to_string())]).on(Curve::P521).signed_by(&root);
    let two = v3("two", &[uri(&me(2).to_string()), ca(true)]).self_signed();
    let load = |own, purpose| Credentials::load(files(folder.path(), &[own], &[&root, &two]), purpose).expect("good");
    let address =
        listen(Some(Acceptor::new(load(&one, Use::Node(me(1))), AllowedPeers::Others)), Guard::open(), None).await;
    call(&Dialer::tls(load(&two, Use::Node(me(2)))), &address, ExpectedPeer::Broker(BrokerId(1)))
        .await
        .expect("a node");
    let shop = v1("shop").signed_by(&root);
    call(&Dialer::tls(load(&shop, Use::Application)), &address, ExpectedPeer::Host).await.expect("an application");
}

#[test]
fn a_file_in_another_format_is_named_with_the_command_that_converts_it() {
    let (own, folder) = (v1(HOST).self_signed(), tempfile::tempdir().expect("a folder"));
    let jks = vec![0xFE, 0xED, 0xFE, 0xED, 0, 0, 0, 2];
    let pkcs12 = vec![0x30, 0x82, 9, 0, 2, 1, 3, 0x30];
    let old_style =
        pem("EC PRIVATE KEY", b"x").replacen('\n', "\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1);
    for (name, contents, format, command) in [
        (
            "own.key",
            pem("ENCRYPTED PRIVATE KEY", b"x").into_bytes(),
            "an encrypted private key",
            "`openssl pkey -in FILE -out FILE.key`",
        ),
        ("own.key", old_style.into_bytes(), "an encrypted private key", "`openssl pkey -in FILE -out FILE.key`"),
        ("own.key", pkcs12.clone(), "PKCS#12", "`openssl pkcs12 -in FILE -nocerts -nodes -out FILE.key`"),
        ("own.pem", pkcs12, "PKCS#12", "`openssl pkcs12 -in FILE -nokeys -out FILE.pem`"),
        ("ca.pem", vec![0x30, 0x80, 2, 1, 3, 0x30], "PKCS#12", "`openssl pkcs12 -in FILE -nokeys"),
        ("own.key", jks.clone(), "(JKS)", "-srckeystore FILE -srcstoretype JKS -destkeystore FILE.p12"),
        ("ca.pem", jks, "(JKS)", "&& openssl pkcs12 -in FILE.p12 -nokeys -out FILE.pem`"),
        ("own.pem", vec![0xCE; 8], "(JCEKS)", "-srcstoretype JCEKS"),
        ("ca.pem", pem("PKCS7", b"x").into_bytes(), "PKCS#7", "`openssl pkcs7 -in FILE -print_certs"),
        ("own.pem", own.der.clone(), "a certificate in DER", "`openssl x509 -inform DER -in FILE"),
        ("own.key", own.key.pkcs8(), "a private key in DER", "`openssl pkey -inform DER -in FILE"),
        ("own.key", pem("PRIVATE KEY", b"x").into_bytes(), "no usable private key", "P-521"),
    ] {
        let (files, path) = (files(folder.path(), &[&own], &[&own]), folder.path().join(name));
        std::fs::write(&path, contents).expect("writable");
        let error = Credentials::load(files, Use::Listener).expect_err(format).to_string();
        let error = error.replace(&path.display().to_string(), "FILE");
        assert!(error.starts_with("FILE ") && error.contains(format) && error.contains(command), "{error}");
    }
}
