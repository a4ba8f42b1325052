//! The view of whether all nodes have the same metadata.

use client_core::admin::{Diagnosed, wire};
use client_core::config::show_address;
use client_core::{Admin, Error};
use protocol::metadata::record::Endpoint;
use serde::Serialize;
use std::collections::BTreeMap;

/// `metadata hash`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MetadataHashes {
    /// Whether all nodes that are at the same batch have the same hashes.
    pub agree: bool,
    pub nodes: Vec<NodeHash>,
}

impl MetadataHashes {
    pub fn new(nodes: Vec<NodeHash>) -> Self {
        let mut first_at_batch = BTreeMap::new();
        let agree = nodes.iter().all(|node| match &node.answer {
            HashAnswer::Hashes { batch_no, chain_hash, image_hash, .. } => {
                *first_at_batch.entry(batch_no).or_insert((chain_hash, image_hash)) == (chain_hash, image_hash)
            }
            HashAnswer::Failed { .. } => true,
        });
        Self { agree, nodes }
    }

    /// Whether any controller has answered. Brokers that agree only with one another prove little.
    pub fn includes_controller(&self) -> bool {
        self.nodes.iter().any(|n| n.node.starts_with("controller-") && matches!(n.answer, HashAnswer::Hashes { .. }))
    }

    /// Asks all controllers and brokers at the same time.
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        let ask = |(name, address): (String, Endpoint)| async move {
            NodeHash::new(name, show_address(&address), admin.metadata_hash(&address).await)
        };
        let nodes = nodes(admin).await?;
        Ok(Self::new(futures_util::future::join_all(nodes.into_iter().map(ask)).await))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeHash {
    /// Such as `broker-2`.
    pub node: String,
    pub address: String,
    #[serde(flatten)]
    pub answer: HashAnswer,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum HashAnswer {
    /// The hashes have 16 hexadecimal digits.
    Hashes {
        node_id: u32,
        batch_no: u64,
        chain_hash: String,
        image_hash: String,
    },
    Failed {
        error: String,
    },
}

impl NodeHash {
    pub fn new(node: String, address: String, answer: Result<wire::MetadataHashResponse, Error>) -> Self {
        let answer = match answer {
            Ok(hashes) => HashAnswer::Hashes {
                node_id: hashes.node_id,
                batch_no: hashes.batch_no,
                chain_hash: format!("{:016x}", hashes.chain_hash),
                image_hash: format!("{:016x}", hashes.image_hash),
            },
            Err(error) => HashAnswer::Failed { error: error.to_string() },
        };
        Self { node, address, answer }
    }
}

/// The name and address of every controller and broker.
async fn nodes(admin: &Admin) -> Result<Vec<(String, Endpoint)>, Error> {
    let mut nodes = Vec::new();
    let quorum = match admin.quorum_or_outage().await? {
        Diagnosed::Answer(quorum) => quorum,
        Diagnosed::Outage(outage) => outage.known_quorum().cloned().unwrap_or_default(),
    };
    for voter in quorum.voters.iter().chain(&quorum.learners) {
        let address = voter.endpoint.clone().and_then(|endpoint| Endpoint::try_from(endpoint).ok());
        nodes.extend(address.map(|address| (format!("controller-{}", voter.id), address)));
    }
    let routing = admin.routing().await?;
    nodes.extend(routing.brokers().iter().map(|(id, broker)| (format!("broker-{id}"), broker.address.clone())));
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_alone_are_not_a_complete_comparison() {
        let node = |name: &str, answer| NodeHash::new(name.to_owned(), String::new(), answer);
        let with =
            |answer| MetadataHashes::new(vec![node("broker-1", Ok(Default::default())), node("controller-1", answer)]);
        assert!(with(Ok(Default::default())).includes_controller());
        assert!(!with(Err(Error::Closed)).includes_controller());
    }

    #[test]
    fn only_nodes_at_the_same_batch_are_compared() {
        let node = |batch_no, image_hash| {
            let answer = wire::MetadataHashResponse { batch_no, image_hash, ..Default::default() };
            NodeHash::new(String::new(), String::new(), Ok(answer))
        };
        assert!(MetadataHashes::new(vec![node(1, 7), node(2, 8), node(2, 8)]).agree);
        assert!(!MetadataHashes::new(vec![node(2, 7), node(2, 8)]).agree);
    }
}
