//! Known logins, with the nonces that they have in their documents.

use super::*;
use crate::credentials::{Credentials, Secret};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// A login of `user` with the password `pencil`.
struct Known {
    mechanism: ScramMechanism,
    salt: &'static str,
    /// What the server adds to the client's nonce.
    nonce: &'static str,
    proof: &'static str,
    signature: &'static str,
}

const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";

/// The example of RFC 7677, and the one of the draft for SHA-512.
const KNOWN: [Known; 2] = [
    Known {
        mechanism: ScramMechanism::Sha256,
        salt: "W22ZaJ0SNY7soEsUEjb6gQ==",
        nonce: "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
        proof: "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        signature: "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
    },
    Known {
        mechanism: ScramMechanism::Sha512,
        salt: "Yin2FuHTt/M0kJWb0t9OI32n2VmOGi3m+JfjOvuDF88=",
        nonce: "02431b08-2f89-4bad-a4e6-80c0564ec865",
        proof: "Hc5yec3NmCD7t+kFRw4/3yD6/F3SQHc7AVYschRja+Bc3sbdjlA0eH1OjJc0DD4ghn1tnXN5/Wr6qm9xmaHt4A==",
        signature: "BQuhnKHqYDwQWS5jAw4sZed+C9KFUALsbrq81bB0mh+bcUUbbMPNNmBIupnS2AmyyDnG5CTBQtkjJ9kyY4kzmw==",
    },
];

#[test]
fn both_sides_send_the_messages_of_the_known_logins() {
    for Known { mechanism, salt, nonce, proof, signature } in KNOWN {
        let decoded = STANDARD.decode(salt).expect("it is Base64");
        let mut credentials = Credentials::new(Secret(b"secret".to_vec()));
        credentials.set("user", Credential::of_password(mechanism, 4_096, decoded, "pencil").expect("a legal one"));
        let (client, first) = Client::with_nonce(mechanism, "user", "pencil", CLIENT_NONCE.to_owned());
        assert_eq!(first, format!("n,,n=user,r={CLIENT_NONCE}").into_bytes());
        let (server, question) = Server::ask(mechanism, &first, &credentials, nonce).expect("it is well formed");
        assert_eq!(question, format!("r={CLIENT_NONCE}{nonce},s={salt},i=4096").into_bytes());
        let (expecting, last) = client.prove(&question).expect("it is well formed");
        assert_eq!(last, format!("c=biws,r={CLIENT_NONCE}{nonce},p={proof}").into_bytes());
        let (user, _, answer) = server.finish(&last).expect("the password is right");
        assert_eq!((user.as_str(), answer.as_slice()), ("user", format!("v={signature}").as_bytes()));
        assert_eq!(expecting.check(&answer), Ok(()));
    }
}
