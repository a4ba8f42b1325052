//! The command `seawall console`: reads its options, opens the listener, and serves until a signal comes.

use crate::guard::Policy;
use crate::state::{Certificate, Console, Settings};
use crate::{api, listener};
use clap::Args;
use client_cli::{Exit, Failure, Format, Globals};
use client_core::ClientConfig;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use transport::tls::{self, Credentials, Files, KeyPair, Use};
use transport::{errln, outln};

/// What the command prints before its URL, once it listens.
pub const ANNOUNCEMENT: &str = "The console is at ";

/// The options of `seawall console`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "The console has no rights of its own. If the cluster needs a login, people log in with their \
own passwords or tokens, and its ACLs and its audit log apply to them. --user and --token-file are not used.")]
pub struct ConsoleArgs {
    /// Address to listen on; with port 0, any free port
    #[arg(long, default_value = "127.0.0.1:8080", value_name = "IP:PORT")]
    listen: SocketAddr,
    /// A name that browsers may use for the console, besides localhost and IP addresses; can be repeated
    #[arg(long = "host", value_name = "NAME", value_parser = host_name)]
    hosts: Vec<String>,
    /// Serve HTTPS with this certificate (PEM); a renewed one is used without a restart
    #[arg(long, value_name = "FILE", requires = "https_key")]
    https_cert: Option<PathBuf>,
    /// Private key (PEM) of that certificate
    #[arg(long, value_name = "FILE", requires = "https_cert")]
    https_key: Option<PathBuf>,
    /// A proxy serves HTTPS for the console, and passes the Host header on
    #[arg(long)]
    behind_proxy: bool,
    /// For your own use, on loopback: whoever opens the console acts as the user that --tls-cert names, without a login
    #[arg(long, conflicts_with_all = ["hosts", "behind_proxy"])]
    as_certificate: bool,
    /// Offer no actions, and refuse all changes
    #[arg(long)]
    read_only: bool,
}

fn host_name(text: &str) -> Result<String, &'static str> {
    let is_name = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
    if is_name { Ok(text.to_owned()) } else { Err("a host name without a scheme, a port or a wildcard") }
}

impl ConsoleArgs {
    fn certificate(&self) -> Result<Option<Arc<Credentials>>, Failure> {
        let Some((cert, key)) = self.https_cert.clone().zip(self.https_key.clone()) else { return Ok(None) };
        let files = Files { pair: Some(KeyPair { cert, key }), ..Files::default() };
        let loaded = Credentials::load_named(files, Use::Listener, "console");
        loaded.map(Some).map_err(|error| Failure::new(Exit::Usage, format!("--https-cert: {error}")))
    }

    fn settings(&self, globals: &Globals, port: u16, version: &'static str) -> Result<Settings, Failure> {
        if self.as_certificate && !self.listen.ip().is_loopback() {
            let text = format!("--listen is {}, allowed with --as-certificate: a loopback address", self.listen);
            return Err(Failure::new(Exit::Usage, text));
        }
        // The administrator of a dev cluster is left out on purpose.
        let (bootstrap, tls, _) = globals.destination()?;
        let certificate = match tls.as_ref().is_some_and(|files| files.pair.is_some()) {
            true if self.as_certificate => Certificate::Lent,
            true => Certificate::Withheld,
            false => Certificate::None,
        };
        let mut client = ClientConfig::new(&bootstrap)?.set("client.id", "seawall-console")?;
        let mut command_options = Vec::new();
        if let Some(files) = tls {
            let (cert, key) = files.pair.as_ref().map(|pair| (&pair.cert, &pair.key)).unzip();
            for (option, file) in [("--tls-ca", files.ca.as_ref()), ("--tls-cert", cert), ("--tls-key", key)] {
                command_options
                    .extend(file.into_iter().flat_map(|file| [option.to_owned(), file.display().to_string()]));
            }
            client = client.tls(files)?;
        }
        let is_https = self.https_cert.is_some() || self.behind_proxy;
        let policy = Arc::new(Policy { hosts: self.hosts.clone(), is_https, is_read_only: self.read_only });
        // Browsers send a cookie to all ports of a host, so consoles that run side by side need different names.
        let cookie = format!("{}seawall-{port}", if is_https { "__Host-" } else { "" });
        let is_private = is_https || self.listen.ip().is_loopback();
        Ok(Settings {
            client,
            command_options,
            policy,
            is_private,
            certificate,
            is_behind_proxy: self.behind_proxy,
            cookie,
            version,
        })
    }
}

/// Runs the console until SIGTERM or Ctrl-C. `version` is shown on its pages.
pub fn run(args: &ConsoleArgs, globals: &Globals, version: &'static str) -> Result<Exit, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(cannot("start"))?;
    let outcome = runtime.block_on(Box::pin(serve(args, globals, version)));
    runtime.shutdown_background();
    outcome
}

fn cannot(what: impl std::fmt::Display) -> impl Fn(std::io::Error) -> Failure {
    move |error| Failure::new(Exit::Other, format!("cannot {what}: {error}"))
}

async fn serve(args: &ConsoleArgs, globals: &Globals, version: &'static str) -> Result<Exit, Failure> {
    let certificate = args.certificate()?;
    let mut terminate = signal(SignalKind::terminate()).map_err(cannot("wait for signals"))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot("wait for signals"))?;
    let taken = |error| cannot(format!("listen on {}", args.listen))(error).advise("--listen names another address");
    let socket = TcpListener::bind(args.listen).await.map_err(taken)?;
    let address = socket.local_addr().map_err(taken)?;
    let console = Console::new(args.settings(globals, address.port(), version)?);
    if globals.has_login() {
        errln!("note: the console does not use your login; people log in with their own credentials");
    }
    if (args.behind_proxy || !address.ip().is_loopback()) && !args.read_only {
        errln!(
            "warning: if the cluster serves clients without a login, everybody who reaches the console may do what \
             User:ANONYMOUS may do from this machine, such as deleting topics; --read-only prevents changes"
        );
    }
    if !console.settings.is_private {
        errln!("warning: the console listens on the network without TLS, so it refuses logins");
    }
    let url = format!("{}://{address}", if certificate.is_some() { "https" } else { "http" });
    match globals.output {
        Format::Json => outln!("{}", serde_json::json!({ "url": url })),
        Format::Table => outln!("{ANNOUNCEMENT}{url}"),
    }
    tokio::spawn(tls::watch(Vec::from_iter(certificate.clone()), Arc::new(Notify::new())));
    tokio::spawn(console.clone().keep_history());
    tokio::select! {
        () = listener::serve(socket, certificate, api::routes(console)) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(Exit::Ok)
}
