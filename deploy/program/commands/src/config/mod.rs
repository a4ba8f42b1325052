//! Reads a node's configuration: its file, then environment variables (`SEAWALL_DATA_DIR` sets `data.dir`), then `-X KEY=VALUE`. A later
//! one wins. Keys and values are checked by the controller and the broker; here they are only text.

pub(crate) mod check;
mod environment;
mod listeners;

pub(crate) use environment::{CONTAINER_VARIABLE, ENV_PREFIX};

use broker::remote::config::is_secret;
use client::cli::text;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use transport::config::ConfigSource;

/// The configuration of a node as text, with the source of each value.
#[derive(Default, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Values by their dotted key. Items of lists are separated by commas.
    pub values: BTreeMap<String, String>,
    /// Where the value of a key was set: a file, an environment variable or `-X`.
    sources: BTreeMap<String, String>,
    /// Environment variables that were ignored because Kubernetes sets them for a Service.
    pub ignored: Vec<String>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.values.iter().map(|(key, value)| (key, shown(key, value)))).finish()
    }
}

/// A value, unless it is a secret.
fn shown(key: &str, value: impl fmt::Display) -> String {
    if is_secret(key) { "(secret)".to_owned() } else { value.to_string() }
}

impl Settings {
    /// Sets a key. `source` says where the value comes from.
    pub(crate) fn set(&mut self, key: String, value: String, source: String) {
        self.sources.insert(key.clone(), source);
        self.values.insert(key, value);
    }

    /// Takes over all values of `other`, which win.
    pub(crate) fn extend(&mut self, other: Self) {
        self.values.extend(other.values);
        self.sources.extend(other.sources);
        self.ignored.extend(other.ignored);
    }

    /// Where the first key in an error message was set, as ` (KEY is set by ...)`; empty if the message names no key.
    pub(crate) fn source(&self, error: &str) -> String {
        let mut words = error.split([' ', ',', ':', ';', '"']);
        match words.find_map(|word| self.sources.get_key_value(word)) {
            Some((key, source)) => format!(" ({key} is set by {source})"),
            None => String::new(),
        }
    }
}

/// Reads the configuration of a node that runs in this process.
pub(crate) fn load(file: Option<&Path>, overrides: &[String]) -> Result<Settings, String> {
    read(file, environment::for_nodes(std::env::vars_os())?, overrides)
}

/// Lets a running broker [`load`] its configuration again, for the keys of peers and of stores. None if there is no file that
/// could change. A pipe would be empty the second time.
pub(crate) fn source(file: Option<&Path>, overrides: &[String]) -> Option<ConfigSource> {
    let (file, overrides) = (file.filter(|file| file.is_file())?.to_owned(), overrides.to_vec());
    Some(ConfigSource::new(move || load(Some(&file), &overrides).map(|settings| settings.values)))
}

/// Reads the configuration of another node, without the environment variables of this process.
pub(crate) fn load_file(file: &Path, overrides: &[String]) -> Result<Settings, String> {
    read(Some(file), [], overrides)
}

fn read(
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    overrides: &[String],
) -> Result<Settings, String> {
    let mut settings = match file {
        Some(path) => {
            let bytes = std::fs::read(path).map_err(|error| format!("cannot read the file: {error}"));
            let text = bytes.and_then(|bytes| text::decode(&bytes));
            parse(path, &text.map_err(|error| format!("{}: {error}", path.display()))?)?
        }
        None => Settings::default(),
    };
    for (name, value) in environment {
        let Some(key) = environment::key(&name) else { continue };
        if environment::is_of_a_service(&name, &value) {
            settings.ignored.push(name);
        } else {
            settings.set(key, value, format!("the environment variable {name}"));
        }
    }
    for pair in overrides {
        let (key, value) =
            pair.split_once('=').ok_or_else(|| format!("-X {:?}, allowed: KEY=VALUE", shown(pair, pair)))?;
        settings.set(key.trim().to_owned(), value.trim().to_owned(), "-X".to_owned());
    }
    Ok(settings)
}

/// Reads the text of a configuration file. `path` is only named in errors. Errors: what is wrong with the file.
pub fn parse(path: &Path, text: &str) -> Result<Settings, String> {
    let source = path.display().to_string();
    let mut settings = Settings::default();
    let table: Result<toml::Table, _> = toml::from_str(text);
    table
        .map_err(|error| format!("the file is not TOML: {}", syntax_error(text, &error)))
        .and_then(|table| flatten(&source, "", &table, &mut settings))
        .map_err(|error| format!("{source}: {error}"))?;
    Ok(settings)
}

/// The parser's error quotes the line, so a file that may have a secret gets only its number.
fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    if !text.lines().any(is_secret) {
        return error.to_string();
    }
    let before = text.as_bytes().iter().take(error.span().map_or(0, |span| span.start));
    format!("line {}: {}", before.filter(|byte| **byte == b'\n').count() + 1, error.message())
}

/// Checks the settings as a controller does when it starts. The error has key, value and what is allowed.
pub(crate) fn controller(settings: &Settings) -> Result<controller::config::Config, String> {
    controller::config::Config::from_flat(settings.values.clone()).map_err(|error| error.to_string())
}

/// Checks the settings as a broker does when it starts. The error has key, value and what is allowed.
pub(crate) fn broker(settings: &Settings) -> Result<broker::config::Config, String> {
    broker::config::Config::from_flat(settings.values.clone()).map_err(|error| error.to_string())
}

fn flatten(source: &str, prefix: &str, table: &toml::Table, settings: &mut Settings) -> Result<(), String> {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        if let toml::Value::Table(inner) = value {
            flatten(source, &key, inner, settings)?;
            continue;
        }
        let allowed = "text, a number, true or false, or a list of those";
        let text =
            as_text(value).ok_or_else(|| format!("config {key} is {}, allowed: {allowed}", shown(&key, value)))?;
        if settings.values.contains_key(&key) {
            return Err(format!("config {key} is set twice"));
        }
        settings.set(key, text, source.to_owned());
    }
    Ok(())
}

fn as_text(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Array(items) => {
            let texts: Option<Vec<String>> =
                items.iter().map(|item| if item.is_array() { None } else { as_text(item) }).collect();
            texts.map(|texts| texts.join(","))
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker::remote::config::take_peers;

    fn read_all(text: &str, env: &[(&str, &str)], overrides: &[&str]) -> Result<Settings, String> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("node.toml");
        std::fs::write(&path, text).expect("writable");
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        read(Some(&path), env, &overrides.iter().map(|o| (*o).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_later_source_wins_and_is_named_in_errors() {
        let text = "\"node.id\" = 1\n\"data.dir\" = \"a\"\nshards = 2\n";
        let settings =
            read_all(text, &[("SEAWALL_DATA_DIR", "b"), ("SEAWALL_NODE_ID", "7")], &["node.id=9"]).expect("good");
        assert_eq!(settings.values["node.id"], "9");
        assert_eq!(settings.values["data.dir"], "b");
        assert_eq!(settings.values["shards"], "2");
        assert!(settings.source("config data.dir is \"b\"").contains("SEAWALL_DATA_DIR"));
        assert_eq!(settings.source("no key"), "");
    }

    #[test]
    fn a_key_can_be_dotted_or_in_a_table() {
        let dotted =
            read_all("\"client.listen\" = \"x:1\"\ncontrollers = [\"a:1\", \"b:2\"]\n", &[], &[]).expect("good");
        let nested =
            read_all("controllers = [\"a:1\", \"b:2\"]\n[client]\nlisten = \"x:1\"\n", &[], &[]).expect("good");
        assert_eq!(dotted.values, nested.values);
        assert_eq!(dotted.values["controllers"], "a:1,b:2");
    }

    #[test]
    fn variables_of_the_client_are_not_configuration() {
        let settings =
            read_all("", &[("SEAWALL_BOOTSTRAP", "x:1"), ("SEAWALL_BOOTSTRAP_TLS_CA", "f"), ("PATH", "y")], &[])
                .expect("good");
        assert!(settings.values.is_empty());
    }

    #[test]
    fn variables_that_kubernetes_sets_for_a_service_are_ignored() {
        let set =
            [("SEAWALL_PORT", "tcp://10.0.0.1:9092"), ("SEAWALL_SERVICE_HOST", "10.0.0.1"), ("SEAWALL_NODE_IDD", "1")];
        let settings = read_all("", &set, &[]).expect("good");
        assert_eq!(settings.ignored, ["SEAWALL_PORT", "SEAWALL_SERVICE_HOST"]);
        assert_eq!(
            settings.values.keys().collect::<Vec<_>>(),
            ["node.idd"],
            "a misspelt key is kept, so that the node reports it"
        );
    }

    #[test]
    fn neither_an_error_nor_a_debug_text_shows_a_secret() {
        let unquoted = read_all("a = 1\npeer.east.password = hunter2\n", &[], &[]).expect_err("it needs quotes");
        assert!(unquoted.contains("line 2") && !unquoted.contains("hunter2"), "{unquoted}");
        let nested = read_all("peer.east.password = [[\"hunter2\"]]\n", &[], &[]).expect_err("no key takes that");
        let no_sign = read_all("", &[], &["peer.east.password:hunter2"]).expect_err("it lacks =");
        let good = read_all("", &[("SEAWALL_PEER_EAST_OAUTH_CLIENT_SECRET", "hunter2")], &[]).expect("good");
        assert_eq!(good.values["peer.east.oauth.client.secret"], "hunter2");
        assert!(!format!("{nested} {no_sign} {good:?}").contains("hunter2"));
    }

    #[test]
    fn peers_are_read_again_from_the_file_and_arguments_still_win() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("node.toml");
        std::fs::write(&path, "node.id = 1\n").expect("writable");
        let again = source(Some(&path), &["peer.east.bootstrap=e:1".to_owned()]).expect("there is a file");
        assert_eq!(again.read(take_peers).expect("good").len(), 1);
        std::fs::write(&path, "[peer.east]\nbootstrap = \"old:1\"\n[peer.west]\nbootstrap = [\"w:1\", \"w:2\"]\n")
            .expect("writable");
        let peers = again.read(take_peers).expect("good");
        assert_eq!((peers["east"].bootstrap[0].host.as_str(), peers["west"].bootstrap.len()), ("e", 2));
        assert!(source(None, &[]).is_none());
    }

    #[test]
    fn errors_name_the_file_the_key_and_what_is_allowed() {
        let twice = read_all("\"a.b\" = 1\n[a]\nb = 2\n", &[], &[]).expect_err("written twice");
        assert!(twice.contains("a.b") && twice.contains("node.toml"), "{twice}");
        let kind = read_all("a = 2026-01-01\n", &[], &[]).expect_err("no key takes a date");
        assert!(kind.contains("config a is 2026-01-01, allowed:"), "{kind}");
        assert!(read_all("a = [", &[], &[]).is_err_and(|error| error.contains("the file is not TOML")));
        assert!(read_all("", &[], &["novalue"]).is_err_and(|error| error.contains("allowed: KEY=VALUE")));
        let missing = load_file(Path::new("nowhere/node.toml"), &[]).expect_err("no such file");
        assert!(missing.contains("nowhere/node.toml: cannot read the file"), "{missing}");
    }
}
