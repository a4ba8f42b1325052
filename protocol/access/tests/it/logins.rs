//! Clients log in, or try to.

use crate::random::Random;
use access::authorization::Authorization;
use access::guesses::Guess;
use access::limits::{ITERATIONS_MIN, LOGIN_BYTES_MAX};
use access::login::{Login, LoginError, Mechanism, Session, Step, Verifiers};
use access::scram::{Client, ClientError, Credential, CredentialError, ScramMechanism};
use access::{Credentials, Principal, Secret};
use std::collections::BTreeSet;

const NOW_MS: i64 = 1_800_000_000_000;

fn credential(mechanism: ScramMechanism, iterations: i64, salt: &[u8], password: &str) -> Credential {
    Credential::of_password(mechanism, iterations, salt.to_vec(), password).expect("a legal one")
}

/// `ann` can log in with every mechanism, `bob` only with SCRAM-SHA-512.
fn credentials() -> Credentials {
    let mut credentials = Credentials::new(Secret(b"the cluster's secret".to_vec()));
    for mechanism in ScramMechanism::ALL {
        credentials.set("ann", credential(mechanism, 4_096, b"a salt of sixteen", "hunter2"));
    }
    credentials.set("bob", credential(ScramMechanism::Sha512, 4_096, b"a salt of sixteen", "swordfish"));
    credentials
}

fn with(credentials: &Credentials) -> Verifiers<'_> {
    Verifiers { credentials, tokens: None }
}

fn step(login: &mut Login, message: &[u8], credentials: &Credentials) -> Result<Step, LoginError> {
    login.step(message, with(credentials), NOW_MS, &[7; 24])
}

/// What the client is asked after its first message.
fn question(login: &mut Login, first: &[u8], credentials: &Credentials) -> String {
    let Ok(Step::Answer(question)) = step(login, first, credentials) else { panic!("it is not asked") };
    String::from_utf8(question).expect("a text")
}

fn log_in(credentials: &Credentials, mechanism: Mechanism, user: &str, password: &str) -> Result<Session, LoginError> {
    let mut login = Login::new(mechanism);
    let Mechanism::Scram(hash) = mechanism else {
        let Step::Done(session, answer) = step(&mut login, format!("\0{user}\0{password}").as_bytes(), credentials)?
        else {
            panic!("one message is enough")
        };
        assert!(answer.is_empty(), "some clients take anything else for an error");
        return Ok(session);
    };
    let (client, first) = Client::begin(hash, user, password, &[9; 24]);
    assert_eq!(login.guess(&first, None, credentials), None, "nothing is decided yet");
    let question = question(&mut login, &first, credentials);
    let (expecting, last) = client.prove(question.as_bytes()).expect("the server follows the protocol");
    assert_eq!(login.guess(&last, None, credentials), Some(Guess::new(user, None, None, credentials)));
    let Step::Done(session, answer) = step(&mut login, &last, credentials)? else { panic!("it is proved") };
    assert_eq!(expecting.check(&answer), Ok(()));
    Ok(session)
}

const WITH_PASSWORD: [Mechanism; 3] =
    [Mechanism::Plain, Mechanism::Scram(ScramMechanism::Sha256), Mechanism::Scram(ScramMechanism::Sha512)];

#[test]
fn the_right_password_is_accepted_and_every_other_one_is_not() {
    let credentials = credentials();
    for mechanism in WITH_PASSWORD {
        let session = log_in(&credentials, mechanism, "ann", "hunter2").expect("the password is right");
        assert_eq!((session.principal, session.expires_ms), (Principal::user("ann"), None));
        for (user, password) in [("ann", "hunter3"), ("ann", "swordfish"), ("eve", "hunter2"), ("Ann", "hunter2")] {
            assert_eq!(
                log_in(&credentials, mechanism, user, password),
                Err(LoginError::Password),
                "{mechanism:?} {user}"
            );
        }
    }
    assert!(log_in(&credentials, Mechanism::Plain, "bob", "swordfish").is_ok());
    assert_eq!(
        log_in(&credentials, WITH_PASSWORD[1], "bob", "swordfish"),
        Err(LoginError::Password),
        "none for this hash"
    );
}

#[test]
fn a_mechanism_is_found_by_the_name_that_clients_use() {
    let names = Mechanism::ALL.map(Mechanism::name);
    assert_eq!(names, ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]);
    assert_eq!(names.map(Mechanism::from_name), Mechanism::ALL.map(Some));
    assert_eq!(Mechanism::from_name("GSSAPI"), None);
}

/// Salt and iterations that a server shows for a user.
fn shown(credentials: &Credentials, mechanism: ScramMechanism, user: &str) -> (String, String) {
    let (_, first) = Client::begin(mechanism, user, "guess", &[9; 24]);
    let question = question(&mut Login::new(Mechanism::Scram(mechanism)), &first, credentials);
    let mut parts = question.split(',').skip(1).map(str::to_owned);
    (parts.next().expect("a salt"), parts.next().expect("iterations"))
}

#[test]
fn nobody_can_see_whether_a_user_exists() {
    let (here, elsewhere) = (credentials(), credentials());
    let other_cluster = Credentials::new(Secret(b"another secret".to_vec()));
    let salts = (0..50).map(|number| {
        let user = format!("user{number}");
        let one = shown(&here, ScramMechanism::Sha512, &user);
        assert_eq!(one, shown(&elsewhere, ScramMechanism::Sha512, &user), "every broker shows the same, each time");
        assert_ne!(one, shown(&other_cluster, ScramMechanism::Sha512, &user));
        assert_eq!(one.0.len(), shown(&here, ScramMechanism::Sha512, "bob").0.len());
        one.0
    });
    assert_eq!(salts.collect::<BTreeSet<_>>().len(), 50, "each has its own");
}

#[test]
fn unknown_users_have_every_look_that_known_ones_have_and_no_other() {
    let mut credentials = credentials();
    // As Kafka's tools for Java make them.
    for (user, salt) in [("java1", "1lw6kiwlx8kxwtumr3umxudzyj"), ("java2", "p3umro7zwmumr3umxudzyj6sc")] {
        credentials.set(user, credential(ScramMechanism::Sha256, 8_192, salt.as_bytes(), "x"));
    }
    let look = |user: &str| {
        let (salt, iterations) = shown(&credentials, ScramMechanism::Sha256, user);
        let salt = salt.strip_prefix("s=").expect("a salt").to_owned();
        (salt.len(), iterations)
    };
    let known = ["ann", "java1", "java2"].map(look);
    let unknown = (0..100).map(|number| look(&format!("user{number}"))).collect::<BTreeSet<_>>();
    assert_eq!(unknown.iter().map(|(_, iterations)| iterations.as_str()).collect::<BTreeSet<_>>().len(), 2);
    assert!(known.iter().all(|look| unknown.contains(look)), "{known:?} {unknown:?}");
    assert!(unknown.len() <= 3, "{unknown:?}");
}

#[test]
fn a_proof_counts_for_its_own_login_only() {
    let (credentials, mechanism) = (credentials(), ScramMechanism::Sha256);
    let (client, first) = Client::begin(mechanism, "ann", "hunter2", &[9; 24]);
    let mut login = Login::new(Mechanism::Scram(mechanism));
    let (_, last) = client.prove(question(&mut login, &first, &credentials).as_bytes()).expect("well formed");
    let mut later = Login::new(Mechanism::Scram(mechanism));
    later.step(&first, with(&credentials), NOW_MS, &[8; 24]).expect("well formed");
    assert_eq!(step(&mut later, &last, &credentials), Err(LoginError::Malformed), "the server's nonce is another");
    assert_eq!(step(&mut later, &last, &credentials), Err(LoginError::Finished));
    assert!(step(&mut login, &last, &credentials).is_ok());
    assert_eq!(step(&mut login, &last, &credentials), Err(LoginError::Finished));
}

#[test]
fn a_client_acts_only_as_the_user_that_it_logs_in_as() {
    let credentials = credentials();
    let answered = |mechanism, message: &[u8]| step(&mut Login::new(mechanism), message, &credentials).err();
    assert_eq!(answered(Mechanism::Plain, b"bob\0ann\0hunter2"), Some(LoginError::AnotherUser));
    assert_eq!(answered(Mechanism::Plain, b"ann\0ann\0hunter2"), None);
    for (message, refused) in [("n,a=bob,n=ann,r=x", Some(LoginError::AnotherUser)), ("n,a=ann,n=ann,r=x", None)] {
        assert_eq!(answered(WITH_PASSWORD[1], message.as_bytes()), refused);
    }
    assert_eq!(answered(WITH_PASSWORD[1], b"n,,n=ann,r=x,tokenauth=true"), Some(LoginError::DelegationToken));
}

#[test]
fn a_changed_password_ends_the_sessions_of_the_old_one() {
    let mut credentials = credentials();
    let session = log_in(&credentials, Mechanism::Plain, "ann", "hunter2").expect("the password is right");
    let stamp = session.stamp.expect("it has used a password");
    assert!(credentials.is_current("ann", &stamp) && !credentials.is_current("bob", &stamp));
    credentials.set("ann", credential(ScramMechanism::Sha512, 4_096, b"other salt", "hunter2"));
    assert!(credentials.is_current("ann", &stamp), "it has used the other credential");
    credentials.set("ann", credential(ScramMechanism::Sha256, 4_096, b"other salt", "correct horse"));
    assert!(!credentials.is_current("ann", &stamp));
    assert!(credentials.remove("ann", ScramMechanism::Sha256) && !credentials.remove("ann", ScramMechanism::Sha256));
    assert_eq!(credentials.of("ann").len(), 1);
}

#[test]
fn a_session_lasts_as_long_as_its_token_and_the_operator_permit() {
    let session = |user: &str, expires_ms| Session { principal: Principal::user(user), stamp: None, expires_ms };
    let lifetime = |expires, longest| session("ann", expires).lifetime_ms(NOW_MS, longest);
    assert_eq!(
        [lifetime(None, None), lifetime(None, Some(5)), lifetime(Some(NOW_MS + 9), None)],
        [None, Some(5), Some(9)]
    );
    assert_eq!([lifetime(Some(NOW_MS + 9), Some(5)), lifetime(Some(NOW_MS - 9), None)], [Some(5), Some(1)]);
    assert!(session("ann", None).continues(&session("ann", Some(1))));
    assert!(!session("bob", None).continues(&session("ann", None)));
}

#[test]
fn grpc_clients_log_in_with_the_same_passwords() {
    let credentials = credentials();
    let checked = |text: &str| Authorization::read(text).and_then(|read| read.check(with(&credentials), NOW_MS));
    // `ann:hunter2`, `ann:hunter3`, `ann`.
    let session = checked("Basic YW5uOmh1bnRlcjI=").expect("the password is right");
    assert_eq!(session, log_in(&credentials, Mechanism::Plain, "ann", "hunter2").expect("the same"));
    assert_eq!(checked("basic YW5uOmh1bnRlcjM="), Err(LoginError::Password));
    for malformed in ["", "Basic", "Basic YW5u", "Basic ?", "Digest YW5uOmh1bnRlcjI="] {
        assert_eq!(checked(malformed), Err(LoginError::Malformed), "{malformed}");
    }
    assert_eq!(checked("Bearer e30.e30.AA"), Err(LoginError::NoIssuer));
    let long = "x".repeat(LOGIN_BYTES_MAX + 1);
    assert_eq!(checked(&long), Err(LoginError::Length { bytes: long.len() }));
}

#[test]
fn no_debug_text_gives_a_password_or_a_key_away() {
    let credentials = credentials();
    let (client, first) = Client::begin(ScramMechanism::Sha256, "ann", "hunter2", &[9; 24]);
    let mut login = Login::new(WITH_PASSWORD[1]);
    question(&mut login, &first, &credentials);
    let authorization = Authorization::read("Basic YW5uOmh1bnRlcjI=").expect("well formed");
    let token = Authorization::read("Bearer hunter2").expect("well formed");
    let text = format!("{credentials:?} {client:?} {login:?} {authorization:?} {token:?}");
    let [stored_key, server_key] = credentials.of("ann")[0].keys();
    for secret in [format!("{stored_key:?}"), format!("{server_key:?}"), "hunter2".to_owned()] {
        assert!(!text.contains(&secret), "{text}");
    }
    assert!(text.contains("ann"));
}

#[test]
fn credentials_that_would_be_weak_or_costly_are_refused() {
    let made = |iterations, salt: usize, password| {
        Credential::of_password(ScramMechanism::Sha256, iterations, vec![1; salt], password).map(drop)
    };
    assert_eq!(made(4_095, 16, "x"), Err(CredentialError::Iterations { iterations: 4_095 }));
    assert_eq!(made(i64::MAX, 16, "x"), Err(CredentialError::Iterations { iterations: i64::MAX }));
    assert_eq!(made(4_096, 0, "x"), Err(CredentialError::Salt { bytes: 0 }));
    assert_eq!(made(4_096, 257, "x"), Err(CredentialError::Salt { bytes: 257 }));
    assert_eq!(made(4_096, 16, ""), Err(CredentialError::Empty));
    let key = CredentialError::Key { bytes: 32, mechanism: ScramMechanism::Sha512 };
    assert_eq!(Credential::of_salted(ScramMechanism::Sha512, 4_096, vec![1], &[0; 32]), Err(key.clone()));
    assert_eq!(Credential::stored(ScramMechanism::Sha512, 4_096, vec![1], [vec![0; 64], vec![0; 32]]), Err(key));
}

#[test]
fn a_stored_credential_is_the_same_after_it_was_read() {
    let made = credential(ScramMechanism::Sha512, 4_096, b"salt", "x");
    let keys = made.keys().map(<[u8]>::to_vec);
    assert_eq!(Credential::stored(made.mechanism(), 4_096, made.salt().to_vec(), keys).as_ref(), Ok(&made));
}

#[test]
fn a_client_notices_a_server_that_is_not_the_cluster() {
    let begin = || Client::begin(ScramMechanism::Sha256, "ann", "hunter2", &[9; 24]);
    let nonce = "CQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJ";
    assert!(begin().1.ends_with(nonce.as_bytes()));
    let refused = |question: String| begin().0.prove(question.as_bytes()).err();
    assert_eq!(refused(format!("r={nonce},s=YQ==,i=4096")), Some(ClientError::NonceMismatch), "it adds nothing");
    assert_eq!(refused("r=other,s=YQ==,i=4096".to_owned()), Some(ClientError::NonceMismatch));
    for iterations in [i64::from(ITERATIONS_MIN) - 1, 1_000_001, -1] {
        let expected = Some(ClientError::Iterations { iterations });
        assert_eq!(refused(format!("r={nonce}x,s=YQ==,i={iterations}")), expected);
    }
    let reason = "unknown-user".to_owned();
    assert_eq!(refused(format!("e={reason}")), Some(ClientError::Refused { reason }));
    let (expecting, _) = begin().0.prove(format!("r={nonce}x,s=YQ==,i=4096").as_bytes()).expect("well formed");
    assert_eq!(expecting.check(b"v=YQ=="), Err(ClientError::InvalidServerSignature));
    assert_eq!(expecting.check(b"ok"), Err(ClientError::Malformed));
}

#[test]
fn no_bytes_log_a_client_in_or_make_the_server_panic() {
    let (credentials, mut random) = (credentials(), Random(7));
    let good: [&[u8]; 4] =
        [b"n,,n=ann,r=x", b"c=biws,r=x,p=YQ==", b"n,,\x01auth=Bearer e30.e30.AA\x01\x01", b"n,a=ann,n=ann,r=x"];
    let pieces: [&[u8]; 8] = [b"", b",", b"=", b"n=", b"r=", b"\0", b"\x01", b"\xff"];
    let mut asked = 0;
    for _ in 0..20_000 {
        // A plain password takes too long here, and has no second message.
        let mut login = Login::new(random.one_of(&Mechanism::ALL[1..]));
        for _ in 0..2 {
            let message = random.one_of(&good);
            let (from, to) = (random.below(message.len() + 1), random.below(message.len() + 1));
            let message = [&message[..from], random.one_of(&pieces), &message[from.max(to)..]].concat();
            match step(&mut login, &message, &credentials) {
                Ok(Step::Answer(_)) => asked += 1,
                Ok(Step::Done(session, _)) => panic!("{session:?} with {message:?}"),
                Err(_) => {}
            }
        }
    }
    assert!(asked > 1_000, "some are still first messages: {asked}");
}
