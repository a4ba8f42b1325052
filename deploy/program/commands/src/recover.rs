//! `seawall quorum recover --execute`: creates the data directory of the controller with which a new incarnation of the cluster begins.
//! Nothing is written before all remaining nodes have consented. The command can be repeated.

use crate::config;
use client::cli::recover::{Arguments, prepare_succession};
use client::cli::{Exit, Failure, Globals};
use controller::config::Config;
use controller::quorum::{VoterId, VoterNode, VoterSpec};
use controller::recovery::{RecoveryError, format_recovered, record_recovery, recovered_incarnation};
use log::storage::Storage;
use log::storage::file::FileStorage;
use std::net::SocketAddr;
use std::sync::Arc;
use transport::errln;
use uuid::Uuid;

pub(crate) fn run(arguments: &Arguments, globals: Globals) -> Result<Exit, Failure> {
    let usage = |error: String| Failure::new(Exit::Usage, error);
    let settings = config::load(arguments.config.as_deref(), &arguments.overrides);
    let config = settings.and_then(|settings| config::controller(&settings)).map_err(usage)?;
    let node = address(&config).map_err(usage)?;
    let id = config.node_id.0;
    let dir = std::path::absolute(&config.data_dir).map_err(|e| usage(e.to_string()))?;
    let storage: Arc<dyn Storage> = Arc::new(FileStorage::new(dir.clone()));
    let refused = |error: RecoveryError| {
        let advice = match error {
            RecoveryError::HasLed { .. } => {
                "this step is done, continue with the next one; if most controllers are lost again, use an empty data.dir"
            }
            _ => "use an empty data.dir; keep old directories of controllers until the cluster is healthy",
        };
        Failure::new(Exit::Refused, error.to_string()).advise(advice)
    };
    if let Some(incarnation) = recovered_incarnation(&storage, &dir).map_err(refused)? {
        let dir = dir.display();
        errln!("{dir} is already prepared for incarnation {incarnation}: start controller {id}");
        return Ok(Exit::Ok);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Failure::new(Exit::Other, format!("cannot start: {e}")))?;
    let recovery = format!("controller {id} at {}:{}", node.host, node.port);
    let (mut image, former) = runtime.block_on(prepare_succession(arguments, globals, &recovery))?;
    if image.cluster.former_voters == 0 {
        // No old controller is left, so the number of voters is taken from the configuration.
        image.cluster.former_voters = u16::try_from(config.voters.len()).unwrap_or(u16::MAX);
    }
    runtime.shutdown_background();
    record_recovery(&mut image);
    let me = VoterSpec { voter: VoterId { id, directory: Uuid::new_v4() }, node };
    format_recovered(&storage, &dir, &me, &image, &former).map_err(refused)?;
    errln!(
        "{} is prepared for incarnation {}. Next:\n  \
         1. start controller {id}; brokers join by themselves\n  \
         2. for each other controller: stop it, move its data directory away, run `seawall format controller --join`, start it, and \
         add it with `seawall quorum add`\n  \
         3. check the cluster with `seawall cluster health`\n  \
         4. {}",
        dir.display(),
        image.cluster.incarnation,
        image.backup.recovered_state()
    );
    Ok(Exit::Ok)
}

/// The address at which other nodes reach this controller: `advertise`, else the one in `voters`, else `listen` if it has a real address.
fn address(config: &Config) -> Result<VoterNode, String> {
    let locality = config.locality.to_string();
    if let Some(endpoint) = &config.advertise {
        return Ok(VoterNode { host: endpoint.host.clone(), port: endpoint.port, locality });
    }
    if let Some(spec) = config.voters.iter().find(|spec| spec.voter.id == config.node_id.0) {
        return Ok(VoterNode { locality, ..spec.node.clone() });
    }
    match config.listen.parse::<SocketAddr>() {
        Ok(at) if !at.ip().is_unspecified() && at.port() > 0 => {
            Ok(VoterNode { host: at.ip().to_string(), port: at.port(), locality })
        }
        _ => Err(format!("config advertise is missing: other nodes cannot reach listen = {}", config.listen)),
    }
}
