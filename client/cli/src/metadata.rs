//! `seawall metadata hash`: whether all nodes have the same metadata.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, table};
use crate::views::metadata::{HashAnswer, MetadataHashes, NodeHash};
use clap::Subcommand;
use transport::errln;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show a hash of each node's metadata; exits with 3 if two nodes differ at the same batch, and with 7 if no controller answers
    Hash,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    let Verb::Hash = verb;
    let view = MetadataHashes::gather(&context.admin()?).await?;
    context.out.show(&view, || {
        let row = |NodeHash { node, address, answer }: &NodeHash| match answer {
            HashAnswer::Hashes { batch_no, chain_hash, image_hash, .. } => {
                cells(&[node, address, batch_no, chain_hash, image_hash])
            }
            HashAnswer::Failed { .. } => cells(&[node, address, &"-", &"-", &"no answer"]),
        };
        let columns = ["node", "address", "batch", "chain hash", "image hash"];
        let verdict = match (view.agree, view.includes_controller()) {
            (false, _) => "NODES DIFFER AT THE SAME BATCH",
            (true, false) => "no controller answered, so nothing was compared with the controllers' metadata",
            (true, true) => "nodes at the same batch have the same metadata",
        };
        format!("{}\n\n{verdict}", table(&columns, view.nodes.iter().map(row)))
    })?;
    for NodeHash { node, answer, .. } in &view.nodes {
        if let HashAnswer::Failed { error } = answer {
            errln!("{node}: {error}");
        }
    }
    Ok(match (view.agree, view.includes_controller()) {
        (false, _) => Exit::ConditionFalse,
        (true, false) => Exit::Unreachable,
        (true, true) => Exit::Ok,
    })
}
