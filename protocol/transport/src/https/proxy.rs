//! Proxies for outgoing requests, named by the environment variables that curl and most other programs read.
//!
//! A proxy only carries the bytes: TLS is spoken with the server itself. Errors never show a proxy's password.

use super::{GetError, USER_AGENT, Variables, bare, failed, is_loopback};
use crate::tcp;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use percent_encoding::percent_decode_str;
use std::net::IpAddr;
use tokio::net::TcpStream;
use tonic::codegen::http::{HeaderMap, HeaderValue, Uri, header};
use tower::ServiceExt;

/// The variables that name a proxy. The first one that is set counts.
const PROXY: [&str; 4] = ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];

/// The variables that list hosts to reach without it.
const NO_PROXY: [&str; 2] = ["no_proxy", "NO_PROXY"];

const SOCKS_PORT: u16 = 1080;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Http,
    /// With `socks5h`, the proxy resolves the server's name.
    Socks {
        looks_up: bool,
    },
}

pub(super) struct Proxy {
    variable: &'static str,
    kind: Kind,
    /// Host and port.
    address: String,
    /// User and password.
    login: Option<(String, String)>,
}

fn first_set(variables: Variables<'_>, names: &[&'static str]) -> Option<(&'static str, String)> {
    names.iter().find_map(|name| Some((*name, variables(name).filter(|value| !value.trim().is_empty())?)))
}

/// What the environment says about proxies.
pub(super) struct Proxies {
    /// The variable that names one, and its value.
    named: Option<(&'static str, String)>,
    exceptions: String,
}

impl Proxies {
    pub(super) fn read(variables: Variables<'_>) -> Self {
        let exceptions = first_set(variables, &NO_PROXY).map(|(_, list)| list.to_ascii_lowercase()).unwrap_or_default();
        Self { named: first_set(variables, &PROXY), exceptions }
    }

    /// The proxy for a server. None: connect directly.
    pub(super) fn for_server(&self, host: &str, port: u16) -> Result<Option<Proxy>, GetError> {
        let host = host.to_ascii_lowercase();
        let mut entries = self.exceptions.split([',', ' ']).filter(|entry| !entry.is_empty());
        if is_loopback(&host) || entries.any(|entry| covers(entry, bare(&host), port)) {
            return Ok(None);
        }
        let Some((variable, value)) = &self.named else { return Ok(None) };
        Proxy::read(variable, value.trim()).map(Some).ok_or(GetError::ProxyAddress { variable })
    }
}

impl Proxy {
    fn read(variable: &'static str, value: &str) -> Option<Self> {
        let (scheme, rest) = value.split_once("://").unwrap_or(("http", value));
        let (kind, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (Kind::Http, 80),
            "socks5" => (Kind::Socks { looks_up: false }, SOCKS_PORT),
            "socks5h" => (Kind::Socks { looks_up: true }, SOCKS_PORT),
            _ => return None,
        };
        let (login, place) = rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
        let place: Uri = format!("http://{place}").parse().ok()?;
        let address = format!("{}:{}", place.host()?, place.port_u16().unwrap_or(default_port));
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let login = login.map(|login| login.split_once(':').unwrap_or((login, "")));
        Some(Self { variable, kind, address, login: login.map(|(user, password)| (decoded(user), decoded(password))) })
    }

    /// A connection to a server through this proxy.
    pub(super) async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, GetError> {
        let refused = |error: GetError| failed_at(self, &error);
        let proxy: Uri = format!("http://{}", self.address).parse().map_err(failed).map_err(refused)?;
        let server: Uri = format!("https://{host}:{port}").parse().map_err(failed)?;
        let stream = match self.kind {
            Kind::Http => {
                let tunnel = Tunnel::new(proxy, tcp::connector()).with_headers(self.headers()?);
                tunnel.oneshot(server).await.map_err(failed)
            }
            Kind::Socks { looks_up } => {
                let mut socks = SocksV5::new(proxy, tcp::connector()).local_dns(!looks_up);
                if let Some((user, password)) = self.login.clone() {
                    socks = socks.with_auth(user, password);
                }
                socks.oneshot(server).await.map_err(failed)
            }
        };
        Ok(stream.map_err(refused)?.into_inner())
    }

    fn headers(&self) -> Result<HeaderMap, GetError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        if let Some((user, password)) = &self.login {
            let value = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
            headers.insert(header::PROXY_AUTHORIZATION, HeaderValue::from_str(&value).map_err(failed)?);
        }
        Ok(headers)
    }
}

fn failed_at(proxy: &Proxy, error: &GetError) -> GetError {
    GetError::Failed(format!("the proxy {} of {}: {error}", proxy.address, proxy.variable))
}

/// Whether an entry of `NO_PROXY` stands for a server: `*`, a network, or an address or domain with or without a port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let address = host.parse::<IpAddr>().ok();
    if let Some((network, bits)) = entry.split_once('/') {
        return match (address, network.parse(), bits.parse()) {
            (Some(address), Ok(network), Ok(bits)) => is_in_network(address, network, bits),
            _ => false,
        };
    }
    let has_no_port = entry.parse::<IpAddr>().is_ok();
    let name = bare(entry.strip_suffix(&format!(":{port}")).filter(|_| !has_no_port).unwrap_or(entry));
    if entry == "*" || address.is_some() {
        return entry == "*" || name.parse::<IpAddr>().ok() == address;
    }
    let domain = name.trim_start_matches('*').trim_matches('.');
    let rest = host.trim_end_matches('.').strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_in_network(address: IpAddr, network: IpAddr, bits: u32) -> bool {
    match (address, network) {
        (IpAddr::V4(address), IpAddr::V4(network)) => (address.to_bits() ^ network.to_bits()).leading_zeros() >= bits,
        (IpAddr::V6(address), IpAddr::V6(network)) => (address.to_bits() ^ network.to_bits()).leading_zeros() >= bits,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address of the proxy for a host, with these variables. Nothing is connected to.
    fn chosen(host: &str, set: &[(&str, &str)]) -> Result<Option<String>, String> {
        let variables = |name: &str| set.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned());
        let proxy = Proxies::read(&variables).for_server(host, 443).map_err(|error| error.to_string())?;
        Ok(proxy.map(|proxy| proxy.address))
    }

    #[test]
    fn the_first_variable_that_is_set_names_the_proxy() {
        let all =
            [("https_proxy", "a:1"), ("HTTPS_PROXY", "http://b/"), ("all_proxy", " "), ("ALL_PROXY", "socks5://c")];
        for (first, expected) in ["a:1", "b:80", "c:1080", "c:1080"].into_iter().enumerate() {
            assert_eq!(chosen("issuer.example", &all[first..]), Ok(Some(expected.to_owned())));
        }
        assert_eq!(chosen("issuer.example", &[("HTTP_PROXY", "a:1")]), Ok(None));
        for host in ["localhost", "127.0.0.1", "[::1]"] {
            assert_eq!(chosen(host, &all), Ok(None), "{host} is this machine");
        }
    }

    #[test]
    fn a_proxy_that_cannot_be_used_is_an_error_without_its_password() {
        for value in ["ftp://ann:hunter2@a", "http://ann:hunter2@a b", "http://"] {
            let error = chosen("issuer.example", &[("HTTPS_PROXY", value)]).expect_err("it is no proxy");
            assert!(error.contains("HTTPS_PROXY") && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn listed_hosts_are_reached_directly() {
        let is_direct = |host, list| chosen(host, &[("HTTPS_PROXY", "a:1"), ("NO_PROXY", list)]) == Ok(None);
        for list in ["*", "id.corp.example", "x, Corp.Example", ".corp.example", "*.example", "corp.example:443"] {
            assert!(is_direct("id.corp.example", list), "{list}");
        }
        for list in ["", ",", ".", "orp.example", "corp.example:8443", "id.corp", "192.0.2.0/24"] {
            assert!(!is_direct("id.corp.example", list), "{list}");
        }
        for list in ["192.0.2.7", "192.0.2.7:443", "192.0.2.0/29"] {
            assert!(is_direct("192.0.2.7", list), "{list}");
        }
        for list in ["2.7", "192.0.2.0/30", "192.0.2.7/33", "::/0"] {
            assert!(!is_direct("192.0.2.7", list), "{list}");
        }
        for list in ["2001:db8::443", "[2001:db8::443]:443", "2001:db8::/32"] {
            assert!(is_direct("[2001:db8::443]", list), "{list}");
        }
    }
}
