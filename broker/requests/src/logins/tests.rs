//! Logins as a broker takes them, with a paused clock: passwords that are retried or guessed, and keys of an issuer that change.

use super::keys::{KeySource, TokenConfig};
use super::*;
use crate::limits::{KEYS_PAUSE_MS, KEYS_REFRESH_MS};
use access::scram::{Client, Credential, ScramMechanism};
use access::{Credentials, Secret};
use arc_swap::ArcSwapOption;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use broker_engine::testing::brokers;
use futures_util::future::join_all;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use std::path::Path;
use tokio_util::sync::CancellationToken;

const SCRAM: ScramMechanism = ScramMechanism::Sha256;

fn from() -> Option<SocketAddr> {
    Some(SocketAddr::from(([192, 0, 2, 1], 40_000)))
}

fn connection() -> Peer {
    let mut peer = Peer::default();
    peer.address = from();
    peer
}

/// A running broker, as far as logins go.
struct Broker {
    logins: Logins,
    missing_keys: Arc<ArcSwapOption<String>>,
}

impl Broker {
    /// Its files, `logins` and `keys.json`, are in this folder. `ann` has this password.
    fn start(folder: &Path, password: &str) -> Self {
        let config = TokenConfig {
            issuer: "https://issuer.example".to_owned(),
            audiences: Vec::new(),
            user_claim: "sub".to_owned(),
            keys: KeySource::File(folder.join("keys.json")),
        };
        let (missing_keys, stop) = (Arc::default(), CancellationToken::new());
        let issuer = config.watch(Arc::clone(&missing_keys), stop.clone());
        let memory = LoginHistory::open(folder.join("logins"), stop);
        let broker = Self { logins: Logins::new(Arc::default(), issuer, memory, None, Audit::default()), missing_keys };
        broker.set_password(password);
        broker
    }

    fn set_password(&self, password: &str) {
        let mut image = brokers();
        image.access.credentials = Credentials::new(Secret(vec![7; 32]));
        let credential = Credential::of_password(SCRAM, 4_096, password.as_bytes().to_vec(), password);
        image.access.credentials.set("ann", credential.expect("it is sound"));
        self.logins.0.images.publish(Arc::new(image));
    }

    async fn plain(&self, password: &str) -> Result<(), LoginError> {
        self.logins.step(Login::new(Mechanism::Plain), format!("\0ann\0{password}").into(), from()).await.map(drop)
    }

    async fn grpc(&self, password: &str, peer: &Peer) -> Result<(), LoginError> {
        self.logins.check(&Authorization::of_password("ann", password), peer).await.map(drop)
    }

    /// Without a password, the client sends a proof that is wrong, which spares the test the hashing.
    async fn scram(&self, password: Option<&str>) -> Result<(), LoginError> {
        let (client, first) = Client::begin(SCRAM, "ann", password.unwrap_or("none"), &[9; 24]);
        let (login, step) = self.logins.step(Login::new(Mechanism::Scram(SCRAM)), first.into(), from()).await?;
        let Step::Answer(question) = step else { panic!("a proof is asked for") };
        let last = match password {
            Some(_) => client.prove(&question).expect("a sound question").1,
            None => {
                let nonce = question.split(|byte| *byte == b',').next().expect("it comes first");
                [b"c=biws,", nonce, b",p=AAAA"].concat()
            }
        };
        self.logins.step(login, last.into(), from()).await.map(drop)
    }

    async fn oauthbearer(&self, token: &str) -> Result<(), LoginError> {
        let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
        let (login, _) = self.logins.step(Login::new(Mechanism::OAuthBearer), message.into(), from()).await?;
        login.token_error().map_or(Ok(()), |error| Err(error.clone().into()))
    }

    async fn bearer(&self, token: &str) -> Result<(), LoginError> {
        self.logins.check(&format!("Bearer {token}"), &connection()).await.map(drop)
    }
}

/// A key of the issuer: a number from which it is made, and its id.
#[derive(Clone, Copy)]
struct Key(u8, &'static str);

impl Key {
    fn pair(self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[self.0; 32]).expect("every seed makes a key")
    }

    fn publish(self, folder: &Path) {
        let x = URL_SAFE_NO_PAD.encode(self.pair().public_key());
        let set = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": self.1, "x": x }] });
        std::fs::write(folder.join("keys.json"), set.to_string()).expect("a file");
    }

    fn token(self, audience: Option<&str>) -> String {
        let claims =
            json!({ "iss": "https://issuer.example", "sub": "ann", "aud": audience, "exp": i64::from(u32::MAX) });
        let parts =
            [json!({ "alg": "EdDSA", "kid": self.1 }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = parts.join(".");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(self.pair().sign(message.as_bytes())))
    }
}

/// Lets time pass on the paused clock. It stands still while a file is read or a password is checked.
async fn simulated_pause(time: Duration) {
    sleep(time).await;
}

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder")
}

#[tokio::test(start_paused = true)]
async fn retries_of_one_wrong_password_delay_nobody() {
    let (folder, begin) = (folder(), Instant::now());
    let broker = Broker::start(folder.path(), "new");
    let by_sasl = join_all((0..200).map(|_| broker.plain("old")));
    let by_grpc = join_all((0..200).map(async |_| broker.grpc("older", &connection()).await));
    let (by_sasl, by_grpc) = tokio::join!(by_sasl, by_grpc);
    assert!(by_sasl.iter().chain(&by_grpc).all(|outcome| *outcome == Err(LoginError::Password)));
    assert_eq!([broker.plain("new").await, broker.grpc("new", &connection()).await], [Ok(()), Ok(())]);
    assert_eq!(begin.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn scram_clients_with_a_new_password_get_in_beside_200_with_the_old_one_even_after_a_restart() {
    let folder = folder();
    Broker::start(folder.path(), "old").scram(Some("old")).await.expect("it is right");
    while !folder.path().join("logins").exists() {
        tokio::task::yield_now().await;
    }
    let broker = Broker::start(folder.path(), "new");
    let old = join_all((0..200).map(async |_| {
        loop {
            assert_eq!(broker.scram(None).await, Err(LoginError::Password));
            simulated_pause(Duration::from_millis(100)).await;
        }
    }));
    let new = async {
        for _ in 0..10 {
            simulated_pause(Duration::from_secs(7)).await;
            let begin = Instant::now();
            assert_eq!(broker.scram(Some("new")).await, Ok(()));
            assert!(begin.elapsed() < Duration::from_secs(3), "{:?}", begin.elapsed());
        }
    };
    tokio::select! {
        _ = old => unreachable!("they retry for ever"),
        () = new => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_guesser_with_many_connections_gets_few_answers_and_none_from_the_logins_of_others() {
    let folder = folder();
    let (broker, established) = (Broker::start(folder.path(), "right"), connection());
    broker.grpc("right", &established).await.expect("it is right");
    let guesses = join_all((0..200).map(async |number| broker.grpc(&format!("guess {number}"), &connection()).await));
    let meanwhile = async {
        simulated_pause(Duration::from_millis(1)).await;
        [broker.grpc("right", &connection()).await, broker.grpc("right", &established).await]
    };
    let (guesses, meanwhile) = tokio::join!(guesses, meanwhile);
    let checked = guesses.iter().filter(|outcome| **outcome == Err(LoginError::Password)).count();
    assert!((20..=22 + broker.logins.0.places.available_permits()).contains(&checked), "{checked}");
    assert_eq!(meanwhile, [Err(LoginError::TooManyGuesses), Ok(())]);
}

#[tokio::test(start_paused = true)]
async fn a_token_of_a_new_key_has_the_keys_read_again_and_logs_in() {
    let folder = folder();
    Key(1, "a").publish(folder.path());
    let broker = Broker::start(folder.path(), "x");
    simulated_pause(Duration::from_millis(KEYS_PAUSE_MS + 1)).await;
    let begin = Instant::now();
    Key(2, "b").publish(folder.path());
    assert_eq!(broker.oauthbearer(&Key(2, "b").token(None)).await, Ok(()));
    assert_eq!(begin.elapsed(), Duration::ZERO);
    // The issuer keeps the id this time, and the keys were read a moment ago.
    Key(3, "b").publish(folder.path());
    assert_eq!(broker.bearer(&Key(3, "b").token(None)).await, Ok(()));
    assert_eq!(begin.elapsed(), Duration::from_millis(KEYS_PAUSE_MS));
    // Any number of made-up ids cause one further attempt, after the pause.
    let unknown = Key(4, "c").token(None);
    let outcomes = join_all((0..100).map(|_| broker.oauthbearer(&unknown))).await;
    assert!(outcomes.iter().all(|outcome| *outcome == Err(TokenError::NoKey.into())));
    assert_eq!(begin.elapsed(), Duration::from_millis(2 * KEYS_PAUSE_MS));
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_keys_says_why_and_soon_tries_again() {
    let (folder, token) = (folder(), Key(1, "a").token(None));
    let broker = Broker::start(folder.path(), "x");
    simulated_pause(Duration::from_millis(1)).await;
    assert!(broker.missing_keys.load_full().expect("there is no file").contains("keys.json"));
    assert_eq!(broker.oauthbearer(&token).await, Err(LoginError::NoIssuer));
    Key(1, "a").publish(folder.path());
    simulated_pause(Duration::from_millis(KEYS_PAUSE_MS + 10)).await;
    assert_eq!((broker.missing_keys.load_full(), broker.oauthbearer(&token).await), (None, Ok(())));
    std::fs::write(folder.path().join("keys.json"), "{").expect("a file");
    simulated_pause(Duration::from_millis(2 * KEYS_REFRESH_MS)).await;
    assert_eq!(broker.oauthbearer(&token).await, Ok(()), "the last keys count");
    assert_eq!(broker.bearer(&Key(2, "b").token(None)).await, Err(LoginError::NoIssuer), "it may be good");
}

#[tokio::test(start_paused = true)]
async fn the_reason_for_refusing_a_token_is_logged_once_even_if_its_client_hangs_up() {
    let folder = folder();
    Key(1, "a").publish(folder.path());
    let broker = Broker::start(folder.path(), "x");
    simulated_pause(Duration::from_millis(1)).await;
    let why = broker.oauthbearer(&Key(1, "a").token(Some("shop"))).await.expect_err("it is for others").to_string();
    assert!(why.contains("shop") && why.contains("oauth.audience"), "{why}");
    let mut logged = broker.logins.0.logged.lock();
    let (address, then) = (from().map(|from| from.ip()), logged.period * LOGIN_REFUSALS_PERIOD_MS);
    assert!(!logged.is_new(address, &why, then) && logged.is_new(address, &why, then + LOGIN_REFUSALS_PERIOD_MS));
}
