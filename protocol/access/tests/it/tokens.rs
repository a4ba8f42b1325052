//! Clients log in with tokens that an issuer has signed.

use access::login::{Login, LoginError, Mechanism, Session, Step, Verifiers};
use access::{Credentials, Keys, KeysError, Principal, Secret, TokenError, TokenRules};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

/// Keys of every kind, some of which are not for signatures.
const KEYS: &str = include_str!("data/keys.json");
/// The same claims, signed with each algorithm.
const TOKENS: &str = include_str!("data/tokens.txt");

const ISSUED_S: i64 = 1_800_000_000;
const NOW_MS: i64 = (ISSUED_S + 60) * 1_000;

fn rules(keys: &str) -> TokenRules {
    TokenRules {
        issuer: "https://issuer.example".to_owned(),
        audiences: vec!["seawall".to_owned()],
        user_claim: "sub".to_owned(),
        keys: Keys::read(keys.as_bytes()).expect("a key set"),
    }
}

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// An issuer whose only key is made of a number.
struct Issuer(Ed25519KeyPair);

impl Issuer {
    fn new(seed: u8) -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("every seed makes a key"))
    }

    fn rules(&self) -> TokenRules {
        let key = json!({ "kty": "OKP", "crv": "Ed25519", "x": encoded(self.0.public_key()) });
        rules(&json!({ "keys": [key] }).to_string())
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()));
        format!("{message}.{}", encoded(self.0.sign(message.as_bytes())))
    }

    fn token(&self, claims: &Value) -> String {
        self.sign(&json!({ "alg": "EdDSA" }), claims)
    }
}

fn claims() -> Value {
    json!({ "iss": "https://issuer.example", "aud": "seawall", "sub": "ann", "exp": ISSUED_S + 3_600 })
}

/// The claims with one that has another value, or none.
fn with(claim: &str, value: Value) -> Value {
    let mut claims = claims();
    match value {
        Value::Null => drop(claims.as_object_mut().expect("an object").remove(claim)),
        value => claims[claim] = value,
    }
    claims
}

#[test]
fn tokens_of_every_algorithm_are_accepted_and_none_that_was_changed() {
    let rules = rules(KEYS);
    let tokens: Vec<_> = TOKENS.lines().collect();
    assert_eq!(tokens.len(), 10);
    for token in tokens {
        let session = rules.check(token, NOW_MS).expect("it was signed by this issuer");
        assert_eq!((session.principal, session.expires_ms), (Principal::user("ann"), Some((ISSUED_S + 3_600) * 1_000)));
        let (message, signature) = token.rsplit_once('.').expect("three parts");
        let (header, _) = message.split_once('.').expect("three parts");
        let forged = format!("{header}.{}.{signature}", encoded(with("sub", json!("root")).to_string()));
        assert_eq!(rules.check(&forged, NOW_MS), Err(TokenError::Signature));
        assert_eq!(rules.check(&format!("{message}."), NOW_MS), Err(TokenError::Signature));
    }
}

#[test]
fn a_token_cannot_choose_an_algorithm_that_makes_it_good() {
    let issuer = Issuer::new(1);
    for algorithm in ["none", "None", "HS256", "RS256", "ES256", ""] {
        let token = issuer.sign(&json!({ "alg": algorithm }), &claims());
        assert_eq!(issuer.rules().check(&token, NOW_MS), Err(TokenError::Signature), "{algorithm}");
    }
    let unknown = issuer.sign(&json!({ "alg": "EdDSA", "kid": "2" }), &claims());
    assert!(issuer.rules().check(&unknown, NOW_MS).is_ok(), "a key without an id can have any");
    assert_eq!(rules(KEYS).check(&unknown, NOW_MS), Err(TokenError::NoKey));
    let extended = issuer.sign(&json!({ "alg": "EdDSA", "crit": ["b64"], "b64": false }), &claims());
    assert_eq!(issuer.rules().check(&extended, NOW_MS), Err(TokenError::Extensions));
    assert_eq!(Issuer::new(2).rules().check(&issuer.token(&claims()), NOW_MS), Err(TokenError::Signature));
}

#[test]
fn a_token_is_good_only_with_the_right_claims_and_in_its_time() {
    let issuer = Issuer::new(1);
    let refused = |claims: &Value| match issuer.rules().check(&issuer.token(claims), NOW_MS) {
        Ok(_) => None,
        Err(TokenError::Claim { claim, .. }) => Some(claim),
        Err(other) => panic!("{other}"),
    };
    let soon = ISSUED_S + 60 + 29;
    let good = [
        ("aud", json!(["other", "seawall"])),
        ("exp", json!(ISSUED_S + 60 - 29)),
        ("exp", json!(ISSUED_S as f64 + 60.5)),
        ("nbf", json!(soon)),
        ("iat", json!(soon)),
    ];
    for (claim, value) in good {
        assert_eq!(refused(&with(claim, value)), None, "{claim}");
    }
    let bad = [
        ("iss", vec![Value::Null, json!("https://issuer.example/"), json!(["https://issuer.example"])]),
        ("aud", vec![Value::Null, json!("other"), json!([]), json!(7)]),
        ("exp", vec![Value::Null, json!(ISSUED_S + 60 - 30), json!("2100000000"), json!(-1e300)]),
        ("nbf", vec![json!(soon + 2), json!("soon"), json!(1e300)]),
        ("iat", vec![json!(soon + 2)]),
        ("sub", vec![Value::Null, json!(""), json!(7), json!("x".repeat(2_000))]),
    ];
    for (claim, values) in bad {
        for value in values {
            assert_eq!(refused(&with(claim, value.clone())).as_deref(), Some(claim), "{value}");
        }
    }
}

#[test]
fn the_operator_chooses_the_claim_with_the_name_and_needs_no_audience() {
    let issuer = Issuer::new(1);
    let rules = TokenRules { audiences: Vec::new(), user_claim: "azp".to_owned(), ..issuer.rules() };
    let mut claims = with("aud", Value::Null);
    claims["azp"] = json!("billing");
    let session = rules.check(&issuer.token(&claims), NOW_MS).expect("it names a user");
    assert_eq!(session.principal, Principal::user("billing"));
}

fn log_in(rules: &TokenRules, messages: &[&[u8]]) -> Vec<Result<Step, LoginError>> {
    let credentials = Credentials::new(Secret(b"secret".to_vec()));
    let (mut login, with) =
        (Login::new(Mechanism::OAuthBearer), Verifiers { credentials: &credentials, tokens: Some(rules) });
    messages.iter().map(|message| login.step(message, with, NOW_MS, &[7; 24])).collect()
}

#[test]
fn a_client_with_a_good_token_is_known_after_one_message() {
    let issuer = Issuer::new(1);
    let message = |user: &str| format!("n,{user},\x01auth=Bearer {}\x01\x01", issuer.token(&claims())).into_bytes();
    for user in ["", "a=ann"] {
        let steps = log_in(&issuer.rules(), &[&message(user)]);
        let session =
            Session { principal: Principal::user("ann"), stamp: None, expires_ms: Some((ISSUED_S + 3_600) * 1_000) };
        assert_eq!(steps, [Ok(Step::Done(session, Vec::new()))]);
    }
    assert_eq!(log_in(&issuer.rules(), &[&message("a=bob")]), [Err(LoginError::AnotherUser)]);
}

#[test]
fn a_client_with_a_bad_token_is_told_so_and_refused_once_it_has_confirmed_that() {
    let steps = log_in(&Issuer::new(1).rules(), &[b"n,,\x01auth=Bearer e30.e30.AA\x01\x01", b"\x01", b"\x01"]);
    let told = Ok(Step::Answer(br#"{"status":"invalid_token"}"#.to_vec()));
    assert_eq!(steps, [told, Err(LoginError::Token(TokenError::Form)), Err(LoginError::Finished)]);
}

#[test]
fn a_key_set_without_a_useful_key_is_refused() {
    let read = |text: &str| Keys::read(text.as_bytes()).map(drop);
    assert!(matches!(read("{}"), Err(KeysError::Form { .. })));
    assert_eq!(read(r#"{"keys": []}"#), Err(KeysError::NoUsableKey { count: 0 }));
    assert_eq!(read(r#"{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}"#), Err(KeysError::NoUsableKey { count: 1 }));
    let weak =
        KEYS.lines().find(|line| line.contains("small")).expect("a key of 1024 bits").trim().trim_end_matches(',');
    assert_eq!(read(&format!(r#"{{"keys": [{weak}]}}"#)), Err(KeysError::NoUsableKey { count: 1 }));
    let encrypting = KEYS.replace(r#""use": "sig""#, r#""use": "enc""#);
    let rsa = TOKENS.lines().next().expect("signed with RSA");
    assert_eq!(rules(&encrypting).check(rsa, NOW_MS), Err(TokenError::NoKey));
}

#[test]
fn a_token_with_an_audience_is_good_only_for_that_audience() {
    let issuer = Issuer::new(1);
    let check = |ours: &[&str], audience: Value| {
        let rules = TokenRules { audiences: ours.iter().map(|name| (*name).to_owned()).collect(), ..issuer.rules() };
        rules.check(&issuer.token(&with("aud", audience)), NOW_MS).map(drop).map_err(|error| error.to_string())
    };
    let expected = r#"its claim aud is "shop", expected none, because oauth.audience is not set"#;
    assert_eq!(check(&[], json!("shop")), Err(expected.to_owned()));
    for audience in [json!(["shop"]), json!(""), json!(7)] {
        assert!(check(&[], audience.clone()).is_err(), "{audience}");
    }
    assert_eq!([check(&[], Value::Null), check(&[], json!([]))], [Ok(()), Ok(())]);
    for audience in [json!("kafka"), json!("seawall"), json!(["shop", "seawall"])] {
        assert_eq!(check(&["kafka", "seawall"], audience), Ok(()));
    }
    let expected = r#"its claim aud is "shop", expected one of ["kafka", "seawall"] (oauth.audience)"#;
    assert_eq!(check(&["kafka", "seawall"], json!("shop")), Err(expected.to_owned()));
}

#[test]
fn key_sets_are_read_as_issuers_write_them() {
    let mut set: Value = serde_json::from_str(KEYS).expect("a key set");
    let keys = set["keys"].as_array_mut().expect("a list");
    for key in keys.iter_mut().filter_map(Value::as_object_mut) {
        key.remove("alg");
        let numbers: &[&str] = if key["kty"] == "OKP" { &[] } else { &["n", "e", "x", "y"] };
        for (_, value) in key.iter_mut().filter(|(name, _)| numbers.contains(&name.as_str())) {
            // With a zero in front as its sign, in the other alphabet, and padded.
            let number = URL_SAFE_NO_PAD.decode(value.as_str().expect("a text")).expect("Base64");
            *value = json!(base64::engine::general_purpose::STANDARD.encode([vec![0], number].concat()));
        }
    }
    keys.extend([
        json!({ "kty": "AKP", "alg": "ML-DSA-44" }),
        json!({ "kty": "RSA", "kid": 7 }),
        json!({}),
        json!(null),
    ]);
    let rules = rules(&format!("\u{feff}{set}"));
    for token in TOKENS.lines() {
        assert_eq!(rules.check(token, NOW_MS).map(|session| session.principal), Ok(Principal::user("ann")));
    }
}
