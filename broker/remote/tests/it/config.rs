//! The keys of peers.

use crate::setup::values;
use broker_remote::config::{Method, PeerConfig, take_peers};

fn read(keys: &[(&str, &str)]) -> Result<PeerConfig, String> {
    let mut all = values(&[("bootstrap", "a:1, b:2")]);
    all.extend(values(keys));
    take_peers(&mut all).map(|mut peers| peers.remove("east").expect("it has keys")).map_err(|error| error.to_string())
}

#[test]
fn addresses_are_enough_and_other_keys_are_left_alone() {
    let mut all = values(&[("bootstrap", "a:1, [::1]:2")]);
    all.insert("node.id".to_owned(), "1".to_owned());
    let peers = take_peers(&mut all).expect("it is complete");
    assert_eq!(all.keys().collect::<Vec<_>>(), ["node.id"]);
    let PeerConfig { bootstrap, tls, login } = &peers["east"];
    assert_eq!((bootstrap[1].host.as_str(), tls, login), ("::1", &None, &None));
}

#[test]
fn tls_and_the_way_to_log_in_follow_from_the_keys() {
    let scram = read(&[("user", "link"), ("password", "hunter2")]).expect("SCRAM needs no TLS");
    assert!(!format!("{scram:?}").contains("hunter2"));
    assert!(matches!(scram.login.expect("it has one").method, Method::Scram { .. }));
    let token = read(&[("token.file", "t"), ("tls.ca", "ca")]).expect("a CA turns on TLS");
    assert!(
        token.tls.is_some() && matches!(token.login.expect("it has one").method, Method::Token { issuer: None, .. })
    );
    assert_eq!(read(&[("tls.enable", "true")]).expect("the system has CAs").tls.expect("it is on").ca, None);
}

#[test]
fn errors_name_the_key_and_never_show_a_secret() {
    let password = ("password", "hunter2");
    for (keys, words) in [
        (&[("bootstrap", "SSL://a:1")][..], "peer.east.bootstrap is"),
        (&[("bootstrap", "link:hunter2@a:1")], "peer.east.bootstrap is"),
        (&[("pasword", "hunter2")], "\"peer.east.pasword\" is unknown"),
        (&[password], "peer.east.user is missing"),
        (&[("user", "link")], "peer.east.password.file is missing"),
        (&[("user", "link"), password, ("password.file", "f")], "only one of them"),
        (&[("user", "link"), password, ("authentication", "none")], "peer.east.password has no effect"),
        (&[("user", "link"), password, ("authentication", "plain")], "peer.east.tls.enable is missing"),
        (&[("token.file", "t")], "peer.east.tls.enable is missing"),
        (&[("authentication", "GSSAPI")], "Kerberos"),
        (&[("kerberos.principal", "link")], "Kerberos"),
        (&[("authentication", "certificate")], "peer.east.tls.cert is missing"),
        (&[("tls.cert", "c")], "peer.east.tls.key is missing"),
        (&[("tls.enable", "false"), ("tls.ca", "ca")], "peer.east.tls.ca has no effect"),
        (&[("oauth.endpoint", "http://issuer.example/token")], "https://"),
        (&[("oauth.endpoint", "https://link:hunter2@issuer.example/token")], "without a user"),
        (&[("token.file", "t"), ("oauth.extensions", "auth=x")], "peer.east.oauth.extensions is"),
        (&[("user", "")], "not empty"),
    ] {
        let error = read(keys).expect_err(words);
        assert!(error.contains(words) && !error.contains("hunter2"), "{error}");
    }
    for key in ["peer.East.bootstrap", "peer.bootstrap", "peer..bootstrap"] {
        let error = take_peers(&mut [(key.to_owned(), "a:1".to_owned())].into()).expect_err(key);
        assert!(error.to_string().contains("peer.NAME.KEY"), "{error}");
    }
}
