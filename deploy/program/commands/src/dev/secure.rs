//! The users of a dev cluster with `--secure`: `admin`, who may do everything, and `app`, a program that has topics and consumer
//! groups of its own. Two regions also have `link`, as which each logs in at the other. Their passwords are
//! made with the cluster.

use super::error::DevError;
use super::layout::{Node, Role};
use crate::cert::issue::replace;
use access::scram::ScramMechanism;
use client::admin::{Admin, wire};
use client::cli::discover::DevLogin;
use client::{ClientConfig, Error};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use transport::machine::secret_bytes;

const ADMIN: &str = "admin";
pub(super) const APP: &str = "app";
pub(super) const LINK: &str = "link";

pub(super) fn folder(root: &Path) -> PathBuf {
    root.join("users")
}

pub(super) fn password_file(root: &Path, user: &str) -> PathBuf {
    folder(root).join(format!("{user}.password"))
}

/// Options for Kafka's own programs that log in as this user.
fn properties(root: &Path, user: &str) -> PathBuf {
    folder(root).join(format!("{user}.properties"))
}

/// How the commands of `seawall` log in.
pub fn login(root: &Path) -> DevLogin {
    DevLogin { user: ADMIN.to_owned(), password_file: password_file(root, ADMIN) }
}

/// How Kafka programs log in, with a command to try.
pub(super) fn for_kafka(root: &Path, address: &str) -> String {
    let (ca, password) = (super::tls::client(root).ca, password_file(root, APP));
    format!(
        "Point your Kafka program at {address} as the user {APP}, or try:

  kcat -b {address} -L -X security.protocol=sasl_ssl -X sasl.mechanism=SCRAM-SHA-512 \\
    -X ssl.ca.location={} \\
    -X sasl.username={APP} -X sasl.password=$(cat {})

It may use all topics, groups and transactional ids whose names begin with {APP}. Kafka's own programs take
--command-config {}; {ADMIN}.properties beside it permits everything.
",
        ca.display(),
        password.display(),
        properties(root, APP).display(),
    )
}

/// Makes the passwords, and writes them to files that only this user can read.
pub(super) fn create(root: &Path) -> Result<(), DevError> {
    let folder = folder(root);
    std::fs::create_dir_all(&folder).map_err(DevError::io(folder.display()))?;
    for user in [ADMIN, APP] {
        let password = new_password();
        let ca = super::tls::client(root).ca;
        let text = format!(
            "security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" password=\"{password}\";
ssl.truststore.type=PEM
ssl.truststore.location={}
",
            ca.display()
        );
        for (file, text) in [(password_file(root, user), password), (properties(root, user), text)] {
            replace(&file, &text, 0o600).map_err(|error| DevError::Other(error.to_string()))?;
        }
    }
    Ok(())
}

fn new_password() -> String {
    secret_bytes::<16>().iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Makes the password of `link`, and gives the cluster in `to` the same passwords as that in `from`.
pub(super) fn share(from: &Path, to: &Path) -> Result<(), DevError> {
    replace(&password_file(from, LINK), &new_password(), 0o600).map_err(|error| DevError::Other(error.to_string()))?;
    let passwords = [ADMIN, APP, LINK].map(|user| (password_file(from, user), password_file(to, user)));
    let options = [ADMIN, APP].map(|user| (properties(from, user), properties(to, user)));
    for (from, to) in passwords.into_iter().chain(options) {
        std::fs::copy(from, &to).map_err(DevError::io(to.display()))?;
    }
    Ok(())
}

/// Creates the user `link`, with what a mirror needs.
pub(super) async fn add_link_user(root: &Path, admin: &Admin) -> Result<(), Error> {
    let password = std::fs::read_to_string(password_file(root, LINK)).unwrap_or_default();
    admin.set_password(LINK, &password, &ScramMechanism::ALL).await?;
    let acl = |(resource, name, operation): (&str, &str, &str)| wire::Acl {
        resource: resource.to_owned(),
        pattern: "literal".to_owned(),
        name: name.to_owned(),
        principal: format!("User:{LINK}"),
        host: "*".to_owned(),
        operation: operation.to_owned(),
        effect: "allow".to_owned(),
    };
    let needed = [("cluster", access::CLUSTER, "cluster-action"), ("topic", "*", "read"), ("topic", "*", "describe")];
    admin.alter_acls(wire::AlterAclsRequest { add: needed.map(acl).to_vec(), ..Default::default() }).await.map(drop)
}

/// Creates the users with their ACLs in a cluster that has just started for the first time. Before there is a user, only the
/// controllers let anybody in: those who have a certificate of the nodes' CA.
pub async fn set_up(root: &Path, nodes: &[Node]) -> Result<(), DevError> {
    let controllers = nodes.iter().filter(|node| node.name.role == Role::Controller).map(Node::address);
    let controllers = controllers.collect::<Vec<_>>().join(",");
    let config = ClientConfig::new(&controllers).and_then(|config| config.tls(super::tls::client(root).into()));
    let config = config.map_err(|error| DevError::Other(error.to_string()))?;
    secured(root, &Admin::new(config)).await.map_err(|error| DevError::Other(format!("cannot create users: {error}")))
}

async fn secured(root: &Path, admin: &Admin) -> Result<(), Error> {
    let cluster = wire::ResourceKind::ResourceCluster;
    for user in [ADMIN, APP] {
        let file = password_file(root, user);
        let password = std::fs::read_to_string(&file).unwrap_or_default();
        admin.set_password(user, &password, &ScramMechanism::ALL).await?;
    }
    let acl = |resource: &str, operation: &str| wire::Acl {
        resource: resource.to_owned(),
        pattern: "prefixed".to_owned(),
        name: APP.to_owned(),
        principal: format!("User:{APP}"),
        host: "*".to_owned(),
        operation: operation.to_owned(),
        effect: "allow".to_owned(),
    };
    let add = ["topic", "group", "transactional-id"].map(|resource| acl(resource, "all")).to_vec();
    admin.alter_acls(wire::AlterAclsRequest { add, ..Default::default() }).await?;
    let set = [("super.users", format!("User:{ADMIN}")), ("authorization.enable", "true".to_owned())];
    let set = set.map(|(key, value)| (key.to_owned(), value));
    admin.alter_configs(cluster, "", &set, &[], false).await?;
    Ok(())
}
