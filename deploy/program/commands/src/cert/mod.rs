//! `seawall cert`: a simple certificate authority (CA) in a folder, for tests and small installations.

pub mod issue;

use crate::limits;
use crate::node::Role;
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure, Format, Output};
use issue::{Authority, CA_CERT, CA_NAME, CertError, Issued, Subject, Wanted};
use log::data_dir::DataDir;
use log::storage::Storage;
use log::storage::file::FileStorage;
use protocol::identity::NodeIdentity;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use transport::tls::{CertificateInfo, read_chain};
use transport::{errln, outln};
use uuid::Uuid;

#[derive(Debug, Args)]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a CA: its certificate ca.pem for all nodes and clients, and its private key ca.key
    Ca(CaArgs),
    /// Create the certificate of a node
    Node(NodeArgs),
    /// Create the certificate of a client, such as an application or a person
    Client(ClientArgs),
    /// Show the certificates in a file
    Show {
        /// Certificate file (PEM)
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Out {
    /// Folder for the new files
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Replace existing files
    #[arg(long)]
    force: bool,
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=i64::from(limits::CERT_DAYS_MAX))
}

#[derive(Debug, Args)]
struct CaArgs {
    #[command(flatten)]
    out: Out,
    /// Name of the CA
    #[arg(long, default_value = "Seawall CA")]
    name: String,
    /// Validity in days
    #[arg(long, default_value_t = limits::CERT_DAYS_MAX, value_parser = days())]
    days: u32,
}

#[derive(Debug, Args)]
struct NodeArgs {
    /// Folder of the CA
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// Data directory of the node, instead of --cluster-id, --role and --id
    #[arg(long, value_name = "DIR", conflicts_with_all = ["cluster_id", "role", "id"])]
    data_dir: Option<PathBuf>,
    /// Id of the cluster: a UUID, or Kafka's 22 characters
    #[arg(long, required_unless_present = "data_dir")]
    #[arg(value_parser = protocol::cluster_id::parse, allow_hyphen_values = true)]
    cluster_id: Option<Uuid>,
    /// Role of the node: controller or broker
    #[arg(long, required_unless_present = "data_dir", hide_possible_values = true)]
    role: Option<Role>,
    /// Id of the node (node.id)
    #[arg(long, required_unless_present = "data_dir", value_parser = clap::value_parser!(u32).range(1..))]
    id: Option<u32>,
    /// DNS name or IP address at which clients reach the node; can be repeated
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// Validity in days
    #[arg(long, default_value_t = limits::CERT_DAYS_DEFAULT, value_parser = days())]
    days: u32,
    #[command(flatten)]
    out: Out,
}

#[derive(Debug, Args)]
struct ClientArgs {
    /// Folder of the CA
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// Name of the client, also used for the files
    #[arg(long, default_value = "client", value_parser = file_name)]
    name: String,
    /// Validity in days
    #[arg(long, default_value_t = limits::CERT_DAYS_DEFAULT, value_parser = days())]
    days: u32,
    #[command(flatten)]
    out: Out,
}

fn file_name(text: &str) -> Result<String, String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if !text.is_empty() && !text.starts_with('.') && text.chars().all(allowed) && text != "ca" {
        return Ok(text.to_owned());
    }
    Err("allowed: letters, digits, - _ . and not ca".to_owned())
}

pub(crate) fn run(args: &CertArgs, output: Format) -> Result<Exit, Failure> {
    let created = match &args.verb {
        Verb::Ca(args) => ca(args),
        Verb::Node(args) => node(args),
        Verb::Client(args) => client(args),
        Verb::Show { file } => return show(file, output),
    };
    created.map(|()| Exit::Ok).map_err(|error| {
        let exit = match error {
            CertError::Exists(_) => Exit::Refused,
            CertError::Io(..) => Exit::Other,
            CertError::Content(..) => Exit::Usage,
        };
        Failure::new(exit, error.to_string())
    })
}

impl Out {
    /// Writes a certificate and its key, and prints where they are.
    fn write(&self, issued: &Issued, name: &str) -> Result<(), CertError> {
        let written = issued.write(&self.out, name, self.force)?;
        outln!("{}\n{}", written.cert.display(), written.key.display());
        Ok(())
    }
}

fn ca(args: &CaArgs) -> Result<(), CertError> {
    let (_, issued) = Authority::generate(&args.name, args.days)?;
    args.out.write(&issued, CA_NAME)
}

fn identity_of(args: &NodeArgs) -> Result<NodeIdentity, CertError> {
    let wrong = |what: &str, error: String| CertError::Content(what.to_owned(), error);
    if let Some(dir) = &args.data_dir {
        let wrong = |error| wrong(&dir.display().to_string(), error);
        let dir = std::path::absolute(dir).map_err(|error| wrong(error.to_string()))?;
        let storage: Arc<dyn Storage> = Arc::new(FileStorage::new(&dir));
        let found = DataDir::peek(&storage, &dir).map_err(|error| wrong(error.to_string()))?;
        let found = found.ok_or_else(|| wrong("the directory is not formatted".to_owned()))?;
        return Ok(NodeIdentity { cluster: found.cluster_id, role: found.role, id: found.node_id });
    }
    let (Some(cluster), Some(role), Some(id)) = (args.cluster_id, args.role, args.id) else {
        return Err(wrong("node", "use --data-dir, or --cluster-id, --role and --id".to_owned()));
    };
    Ok(NodeIdentity { cluster, role: role.into(), id })
}

fn node(args: &NodeArgs) -> Result<(), CertError> {
    let identity = identity_of(args)?;
    let wanted = Wanted { subject: Subject::Node(identity), hosts: args.host.clone(), days: args.days };
    let issued = Authority::open(&args.ca)?.issue(&wanted)?;
    args.out.write(&issued, &format!("{}-{}", identity.role, identity.id))?;
    errln!("certificate of {identity}; the node also needs {}", args.ca.join(CA_CERT).display());
    Ok(())
}

fn client(args: &ClientArgs) -> Result<(), CertError> {
    let wanted = Wanted { subject: Subject::Client(args.name.clone()), hosts: vec![], days: args.days };
    let issued = Authority::open(&args.ca)?.issue(&wanted)?;
    args.out.write(&issued, &args.name)
}

fn show(file: &Path, output: Format) -> Result<Exit, Failure> {
    let found = read_chain(file).map_err(|error| Failure::new(Exit::Usage, format!("certificates: {error}")))?;
    let views: Vec<CertificateView> = found.iter().map(CertificateView::of).collect();
    let document = serde_json::to_value(views).expect("texts and lists are JSON");
    Output::new(output).print(&document, || found.iter().map(as_text).collect())?;
    Ok(Exit::Ok)
}

fn as_text(certificate: &CertificateInfo) -> String {
    let node = match certificate.identity() {
        Ok(Some(node)) => node.to_string(),
        Ok(None) => "-".to_owned(),
        Err(error) => error.to_string(),
    };
    let lines = [
        ("subject", certificate.subject.clone()),
        ("issuer", certificate.issuer.clone()),
        ("not before", time(certificate.not_before)),
        ("not after", time(certificate.not_after)),
        ("is a CA", if certificate.is_ca { "yes" } else { "no" }.to_owned()),
        ("node", node),
        ("hosts", certificate.hosts.join(" ")),
        ("usable as", certificate.usages.join(" ")),
    ];
    lines.iter().map(|(name, value)| format!("{name:12}{value}\n")).collect()
}

fn time(seconds: i64) -> String {
    let since = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since).to_string()
}

/// A certificate in the output of `cert show -o json`.
#[derive(Debug, Serialize)]
struct CertificateView<'a> {
    subject: &'a str,
    issuer: &'a str,
    not_before: String,
    not_after: String,
    /// Whether it is a CA.
    authority: bool,
    /// The node that it identifies, if any.
    node: Option<String>,
    hosts: &'a [String],
    usages: &'a [&'static str],
}

impl<'a> CertificateView<'a> {
    fn of(certificate: &'a CertificateInfo) -> Self {
        Self {
            subject: &certificate.subject,
            issuer: &certificate.issuer,
            not_before: time(certificate.not_before),
            not_after: time(certificate.not_after),
            authority: certificate.is_ca,
            node: certificate.identity().ok().flatten().map(|node| node.to_string()),
            hosts: &certificate.hosts,
            usages: &certificate.usages,
        }
    }
}
