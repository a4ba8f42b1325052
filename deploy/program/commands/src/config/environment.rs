//! Which environment variables set configuration keys.

use std::ffi::OsString;

/// Prefix of the environment variables that set configuration keys.
pub(crate) const ENV_PREFIX: &str = "SEAWALL_";

/// The image sets this variable, so that `seawall standalone` has the defaults for containers.
pub(crate) const CONTAINER_VARIABLE: &str = "SEAWALL_CONTAINER";

/// Variables with this prefix that stand for options of commands, not for keys.
const OPTION_VARIABLES: [&str; 10] = [
    CONTAINER_VARIABLE,
    "SEAWALL_BOOTSTRAP",
    "SEAWALL_BOOTSTRAP_TLS_CA",
    "SEAWALL_BOOTSTRAP_TLS_CERT",
    "SEAWALL_BOOTSTRAP_TLS_KEY",
    "SEAWALL_BOOTSTRAP_USER",
    "SEAWALL_BOOTSTRAP_PASSWORD",
    "SEAWALL_BOOTSTRAP_PASSWORD_FILE",
    "SEAWALL_BOOTSTRAP_TOKEN_FILE",
    "SEAWALL_OUTPUT",
];

/// The key that a variable sets, if it is one for nodes: `SEAWALL_DATA_DIR` sets `data.dir`.
pub(super) fn key(name: &str) -> Option<String> {
    let key = name.strip_prefix(ENV_PREFIX).filter(|_| !OPTION_VARIABLES.contains(&name));
    key.map(|key| key.to_lowercase().replace('_', "."))
}

/// The variables that set keys. Only these have to be text.
pub(super) fn for_nodes(all: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Vec<(String, String)>, String> {
    let named = all.into_iter().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    let with_key = named.filter(|(name, _)| key(name).is_some());
    let text = |(name, value): (String, OsString)| match value.into_string() {
        Ok(value) => Ok((name, value)),
        Err(_) => Err(format!("the environment variable {name} is not Unicode text")),
    };
    with_key.map(text).collect()
}

/// Whether Kubernetes has set this variable for a Service. It does so in all pods of the namespace, and for Services whose name begins
/// with `seawall` the variables have our prefix.
pub(super) fn is_of_a_service(name: &str, value: &str) -> bool {
    if name.ends_with("_SERVICE_HOST") || name.ends_with("_SERVICE_PORT") || name.contains("_SERVICE_PORT_") {
        return true;
    }
    // SEAWALL_PORT=tcp://10.0.0.1:9092
    if name.ends_with("_PORT") && value.contains("://") {
        return true;
    }
    // SEAWALL_PORT_9092_TCP, also followed by _PROTO, _PORT or _ADDR
    name.match_indices("_PORT_").any(|(at, port)| {
        let mut words = name[at + port.len()..].split('_');
        let number = words.next().is_some_and(|word| word.parse::<u16>().is_ok());
        number && words.next().is_some_and(|word| ["TCP", "UDP", "SCTP"].contains(&word))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt;

    #[test]
    fn variables_of_kubernetes_services_are_recognized() {
        for (name, value) in [
            ("SEAWALL_SERVICE_HOST", "10.0.0.1"),
            ("SEAWALL_SERVICE_PORT", "9092"),
            ("SEAWALL_SERVICE_PORT_CLIENT", "9092"),
            ("SEAWALL_PORT", "tcp://10.0.0.1:9092"),
            ("SEAWALL_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
            ("SEAWALL_PORT_9092_TCP_PROTO", "tcp"),
            ("SEAWALL_PORT_9092_TCP_PORT", "9092"),
            ("SEAWALL_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("SEAWALL_BROKER_SERVICE_HOST", "10.0.0.2"),
            ("SEAWALL_BROKER_PORT_9092_UDP_ADDR", "10.0.0.2"),
        ] {
            assert!(is_of_a_service(name, value), "{name}");
        }
        for (name, value) in [
            ("SEAWALL_CLIENT_LISTEN", "0.0.0.0:9092"),
            ("SEAWALL_PORT", "9092"),
            ("SEAWALL_PORT_BASE", "1"),
            ("SEAWALL_TLS_CA", "f"),
            ("SEAWALL_CLIENT_TLS_CLIENT_AUTH", "required"),
        ] {
            assert!(!is_of_a_service(name, value), "{name}");
        }
    }

    #[test]
    fn only_variables_that_set_keys_have_to_be_text() {
        let strange = || OsString::from_vec(vec![b'x', 0xFC]);
        let others = [("HOME".into(), strange()), (strange(), "1".into()), ("SEAWALL_BOOTSTRAP".into(), strange())];
        assert_eq!(for_nodes(others).expect("no key is set"), vec![]);
        let error = for_nodes([("SEAWALL_DATA_DIR".into(), strange())]).expect_err("not text");
        assert!(error.contains("SEAWALL_DATA_DIR"), "{error}");
    }
}
