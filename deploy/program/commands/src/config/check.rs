//! `seawall config check`: checks a node's configuration file without starting the node.

use super::{Settings, listeners};
use crate::logging;
use crate::node::Role;
use clap::Args;
use client::cli::{Exit, Failure};
use std::path::PathBuf;
use transport::{errln, outln};

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Configuration file (TOML)
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Role of the node: controller or broker [default: guessed from the file's keys]
    #[arg(long, value_enum, hide_possible_values = true)]
    role: Option<Role>,
    /// Set or override a key; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

pub(crate) fn run(args: &CheckArgs) -> Result<Exit, Failure> {
    let (role, warnings) = check(args).map_err(|error| Failure::new(Exit::Usage, error))?;
    for warning in warnings {
        errln!("{}: warning: {warning}", args.file.display());
    }
    outln!("{}: valid configuration of a {role}", args.file.display());
    Ok(Exit::Ok)
}

/// The role of the node, and warnings.
fn check(args: &CheckArgs) -> Result<(Role, Vec<String>), String> {
    let settings = super::load_file(&args.file, &args.overrides)?;
    let wrong = |text: String| format!("{}: {text}{}", args.file.display(), settings.source(&text));
    let unclear = || wrong("the keys do not show whether it is a broker or a controller; use --role".to_owned());
    let role = args.role.or_else(|| role_of(&settings)).ok_or_else(unclear)?;
    let get = |key: &str| settings.values.get(key).map(String::as_str);
    logging::settings(get("log.format"), get("log.level")).map_err(wrong)?;
    let warnings = match role {
        Role::Controller => super::controller(&settings).and_then(|config| listeners::of_controller(&config)),
        Role::Broker => super::broker(&settings).and_then(|config| listeners::of_broker(&config)),
    }
    .map_err(wrong)?;
    Ok((role, warnings))
}

fn role_of(settings: &Settings) -> Option<Role> {
    let has = |keys: &[&str]| keys.iter().any(|key| settings.values.contains_key(*key));
    if has(&["controllers", "client.listen", "internal.listen"]) {
        return Some(Role::Broker);
    }
    has(&["voters", "listen"]).then_some(Role::Controller)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(text: &str) -> Result<Role, String> {
        checked_with(text, &[]).map(|(role, _)| role)
    }

    fn checked_with(text: &str, overrides: &[&str]) -> Result<(Role, Vec<String>), String> {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = folder.path().join("node.toml");
        std::fs::write(&file, text).expect("writable");
        check(&CheckArgs { file, role: None, overrides: overrides.iter().map(|pair| (*pair).to_owned()).collect() })
    }

    const BROKER: &str = "controllers = \"a:1\"\n[node]\nid = 7\nlocality = \"eu/a/r1\"\n[data]\ndir = \"/d\"\n\
        [client]\nlisten = \"h:1\"\n[internal]\nlisten = \"h:2\"\n[metrics]\nlisten = \"h:3\"\n";

    #[test]
    fn a_file_is_checked_as_the_node_would_do() {
        assert_eq!(checked(BROKER), Ok(Role::Broker));
        let misspelt = checked(&BROKER.replace("locality", "location")).expect_err("no such key");
        assert!(misspelt.contains("node.location"), "{misspelt}");
        let level = checked(&format!("{BROKER}[log]\nlevel = \"loud\"\n")).expect_err("no such level");
        assert!(level.contains("log.level"), "{level}");
        let unclear = checked("").expect_err("no key");
        assert!(unclear.contains("--role"), "{unclear}");
        assert!(checked("voters = 1\n").expect_err("incomplete").contains("node.id"));
    }

    const CONTROLLER: &str = "listen = \"0.0.0.0:1\"\nnode.id = 1\nnode.locality = \"eu/a/r1\"\ndata.dir = \"/d\"\nmetrics.listen = \"h:3\"\n";

    #[test]
    fn a_wildcard_address_gets_a_warning_wherever_it_would_be_advertised() {
        for (text, overrides, expected) in [
            (BROKER, &["client.advertise=0.0.0.0:1"][..], Some("client.advertise has the address 0.0.0.0")),
            (BROKER, &["internal.listen=[::]:2"], Some("internal.advertise is not set, so the address ::")),
            (BROKER, &["listener.out.listen=0.0.0.0:4"], Some("listener.out.advertise is not set")),
            (BROKER, &["client.listen=0.0.0.0:1", "client.advertise=b7:1", "metrics.listen=0.0.0.0:3"], None),
            (CONTROLLER, &["advertise=[::]:1"], Some("advertise has the address ::")),
            (CONTROLLER, &[], None),
        ] {
            let (_, warnings) = checked_with(text, overrides).expect("the node would start");
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{overrides:?}: {warnings:?}");
            assert!(warnings.iter().zip(expected).all(|(warning, start)| warning.starts_with(start)), "{warnings:?}");
        }
    }

    #[test]
    fn the_keys_and_files_of_peers_are_checked() {
        let peer = ["peer.east.bootstrap=e:1", "peer.east.user=link", "peer.east.password.file=nowhere/password"];
        let (_, warnings) = checked_with(BROKER, &peer).expect("the file may be on another machine");
        assert!(warnings[0].starts_with("peer.east.password.file: nowhere/password cannot be read"), "{warnings:?}");
        assert_eq!(checked_with(BROKER, &peer[..1]), Ok((Role::Broker, vec![])));
        let error = checked_with(BROKER, &["peer.east.bootstrap=e"]).expect_err("it lacks a port");
        assert!(error.contains("peer.east.bootstrap is set by -X"), "{error}");
    }

    #[test]
    fn a_scheme_is_refused_in_front_of_every_address() {
        let of_broker = [
            "client.listen",
            "client.advertise",
            "internal.listen",
            "internal.advertise",
            "metrics.listen",
            "controllers",
            "listener.out.listen",
        ];
        let keys =
            of_broker.map(|key| (BROKER, key)).into_iter().chain([(CONTROLLER, "listen"), (CONTROLLER, "advertise")]);
        for (text, key) in keys {
            let error = checked_with(text, &[&format!("{key}=PLAINTEXT://h:9")]).expect_err(key);
            assert!(error.contains(&format!("config {key} is")) && error.contains("without PLAINTEXT://"), "{error}");
        }
    }

    #[test]
    fn the_certificates_of_a_further_listener_are_checked_if_they_are_on_this_machine() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (cert, key) = (folder.path().join("out.pem"), folder.path().join("out.key"));
        let files = [("cert", &cert), ("ca", &cert), ("key", &key)];
        let [a, b, c] = files.map(|(name, path)| format!("listener.out.tls.{name}={}", path.display()));
        let overrides = ["listener.out.listen=h:4", "listener.out.tls.client.auth=required", &a, &b, &c];
        let check = || checked_with(BROKER, &overrides).map(|(_, warnings)| warnings);
        assert!(check().expect("they may be elsewhere")[0].contains("listener.out.tls.*: the files were not checked"));

        let pair = rcgen::KeyPair::generate().expect("a key");
        std::fs::write(&key, pair.serialize_pem()).expect("writable");
        let valid_until = |end: std::time::SystemTime| {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = end.into();
            std::fs::write(&cert, params.self_signed(&pair).expect("a certificate").pem()).expect("writable");
        };
        let (now, day) = (std::time::SystemTime::now(), std::time::Duration::from_secs(86_400));
        valid_until(now + 30 * day);
        assert_eq!(check(), Ok(vec![]));
        valid_until(now + 3 * day);
        let warnings = check().expect("it is still valid");
        assert!(warnings[0].contains("the certificate") && warnings[1].contains("the CA"), "{warnings:?}");
        valid_until(now - day);
        assert!(check().expect_err("the broker would not start").contains("out.pem expired at 20"));
    }
}
