//! Turns Kafka's listeners into keys of a broker. A listener is never less protected than it was asked to be: what cannot be set up
//! is an error. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::LOOPBACK;
use super::kafka_setup::{Given, KafkaSetup};
use crate::limits::KAFKA_PORT;
use std::collections::{BTreeMap, BTreeSet};

const ALL_ADDRESSES: &str = "0.0.0.0";

/// Where Kafka's images look for the files that `KAFKA_SSL_*_FILENAME` name.
const SECRETS: &str = "/etc/kafka/secrets";

/// `NAME://HOST:PORT`. The host may be empty.
#[derive(Debug, Clone)]
struct Listener {
    /// In capitals.
    name: String,
    host: String,
    port: u16,
}

impl Listener {
    fn parse(text: &str) -> Option<Self> {
        let (name, address) = text.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        Some(Self { name: name.to_ascii_uppercase(), host: host.to_owned(), port: port.parse().ok()? })
    }

    fn is_on_all_addresses(&self) -> bool {
        ["", ALL_ADDRESSES, "[::]"].contains(&self.host.as_str())
    }

    /// The address to bind.
    fn bound(&self) -> String {
        let host = match self.host.as_str() {
            "" => ALL_ADDRESSES,
            // The resolver may answer with ::1, where Java would not listen.
            "localhost" => LOOPBACK,
            host => host,
        };
        format!("{host}:{}", self.port)
    }
}

/// The listeners in a property, without those of controllers: nothing outside the process talks to the controller.
fn for_clients(given: &mut Given, property: &str) -> Result<Vec<Listener>, String> {
    let mut of_controllers = given.list("controller.listener.names");
    if of_controllers.is_empty() {
        of_controllers.push("CONTROLLER".to_owned());
    }
    let mut listeners = Vec::new();
    for text in given.list(property) {
        let listener = Listener::parse(&text);
        let listener =
            listener.ok_or_else(|| format!("{} has {text:?}, allowed: NAME://HOST:PORT", given.source(property)))?;
        if !of_controllers.iter().any(|name| name.eq_ignore_ascii_case(&listener.name)) {
            listeners.push(listener);
        }
    }
    Ok(listeners)
}

pub(super) fn read(given: &mut Given, host_name: &str, setup: &mut KafkaSetup) -> Result<(), String> {
    let (mut listeners, advertised) = (for_clients(given, "listeners")?, for_clients(given, "advertised.listeners")?);
    let (mut source, advertised_by) = (given.source("listeners"), given.source("advertised.listeners"));
    if listeners.is_empty() {
        // As in Confluent's image.
        listeners = advertised.iter().map(|listener| Listener { host: String::new(), ..listener.clone() }).collect();
        source.clone_from(&advertised_by);
    }
    if let Some(lone) = advertised.iter().find(|one| listeners.iter().all(|listener| listener.name != one.name)) {
        return Err(format!("{advertised_by} has the listener {}, which is missing in {source}", lone.name));
    }
    let protocols = protocols(given)?;
    if listeners.is_empty() && protocols.get("PLAINTEXT").is_some_and(|protocol| protocol != "PLAINTEXT") {
        // Kafka's default listener has this name, whatever its protocol is.
        listeners.push(Listener { name: "PLAINTEXT".to_owned(), host: String::new(), port: KAFKA_PORT });
    }
    // A single node has no traffic between brokers, so Kafka's listener for that serves clients like any other.
    given.get("inter.broker.listener.name");
    let mut prefixes = BTreeSet::new();
    for (at, listener) in listeners.iter().enumerate() {
        let name: String = listener.name.to_ascii_lowercase().chars().filter(char::is_ascii_alphanumeric).collect();
        let prefix = if at == 0 { "client".to_owned() } else { format!("listener.{name}") };
        if !prefixes.insert(name) {
            return Err(format!(
                "{source} has two listeners whose names have the letters and digits of {}",
                listener.name
            ));
        }
        let public = advertised.iter().find(|one| one.name == listener.name).unwrap_or(listener);
        let host = if public.is_on_all_addresses() { host_name } else { &public.host };
        setup.broker.set(format!("{prefix}.listen"), listener.bound(), source.clone());
        setup.broker.set(format!("{prefix}.advertise"), format!("{host}:{}", public.port), advertised_by.clone());
        let name = &listener.name;
        match protocols.get(name).unwrap_or(name).as_str() {
            "PLAINTEXT" => {}
            "SSL" => read_tls(given, name, &prefix, setup)?,
            protocol @ ("SASL_PLAINTEXT" | "SASL_SSL") => {
                return Err(format!(
                    "the listener {name} in {source} uses {protocol}, and Kafka's variables cannot set up logins here. Remove that \
                     listener, or use Seawall's own keys (docs/operations/single-node.md, \"Logins and TLS\")"
                ));
            }
            _ => {
                let map = given.source("listener.security.protocol.map");
                return Err(format!("the listener {name} in {source} needs a protocol in {map}: PLAINTEXT or SSL"));
            }
        }
    }
    Ok(())
}

/// The security protocols by the names of listeners, both in capitals.
fn protocols(given: &mut Given) -> Result<BTreeMap<String, String>, String> {
    let property = "listener.security.protocol.map";
    let read = |(item, source): (String, &str)| match item.to_ascii_uppercase().split_once(':') {
        Some((name, protocol)) => Ok((name.trim().to_owned(), protocol.trim().to_owned())),
        None => Err(format!("{source} has {item:?}, allowed: NAME:PROTOCOL")),
    };
    let source = given.source(property);
    given.list(property).into_iter().map(|item| read((item, &source))).collect()
}

/// Sets the files of a listener with TLS. The broker reads them, and says how to convert one that it cannot use.
fn read_tls(given: &mut Given, name: &str, prefix: &str, setup: &mut KafkaSetup) -> Result<(), String> {
    // In a variable, an underscore in the listener's name is often not doubled.
    let own = [name.to_ascii_lowercase(), name.to_ascii_lowercase().replace('_', ".")];
    let get = |given: &mut Given, property: &str| {
        let [exact, dotted] = own.each_ref().map(|name| format!("listener.name.{name}.{property}"));
        given.first(&[exact, dotted, property.to_owned()])
    };
    let store = |given: &mut Given, store: &str| {
        let secret =
            get(given, &format!("ssl.{store}.filename")).map(|(file, source)| (format!("{SECRETS}/{file}"), source));
        let missing = || {
            format!(
                "the listener {name} uses SSL and needs ssl.{store}.location (KAFKA_SSL_{}_LOCATION)",
                store.to_uppercase()
            )
        };
        get(given, &format!("ssl.{store}.type"));
        get(given, &format!("ssl.{store}.location")).or(secret).ok_or_else(missing)
    };
    let keystore = store(given, "keystore")?;
    let mut keys = vec![("cert", keystore.clone()), ("key", keystore)];
    // The second name is that of bitnami's image.
    match get(given, "ssl.client.auth").or(given.first(&["tls.client.auth"])) {
        Some((value, source)) if value.eq_ignore_ascii_case("required") => {
            keys.extend([("client.auth", ("required".to_owned(), source)), ("ca", store(given, "truststore")?)]);
            keys.extend(get(given, "ssl.principal.mapping.rules").map(|rules| ("principal.rules", rules)));
        }
        Some((value, source)) if value.eq_ignore_ascii_case("requested") => {
            setup.notes.push(format!(
                "ignored {source}=requested: clients of {name} are anonymous, with or without a certificate"
            ));
        }
        Some((value, source)) if !value.eq_ignore_ascii_case("none") => {
            return Err(format!("{source} is {value:?}, allowed: none, requested or required"));
        }
        _ => {}
    }
    for (key, (value, source)) in keys {
        setup.broker.set(format!("{prefix}.tls.{key}"), value, source);
    }
    Ok(())
}
