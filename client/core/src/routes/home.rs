//! Finds the client's *home*: the cluster whose topics are meant if they are in no link. Pure.
//!
//! It is `home.cluster`, or else the one cluster that all bootstrap addresses lead to. The order of the answers does not matter. A
//! silent address is taken for a dead broker or alias, which must not stop a client. If it turns out to be another cluster's, the client
//! has no home from then on.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::error::Error;
use crate::routing::cluster_of;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::data::v1::RoutingResponse;
use std::collections::BTreeSet;
use uuid::Uuid;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// The addresses have not all been asked, or none has answered.
    Unasked,
    /// The home is the client's first cluster.
    #[default]
    Known,
    /// The addresses lead to both of these.
    Ambiguous([Uuid; 2]),
}

/// What is known of the bootstrap addresses. The default is a known home.
#[derive(Debug, Clone, Default)]
pub(crate) struct Home {
    state: State,
    /// The addresses that have not answered, and that no cluster has advertised. Empty once they are of no interest.
    unheard: BTreeSet<Endpoint>,
    /// The cluster of the others.
    cluster: Option<Uuid>,
}

impl Home {
    /// The home of a client without `home.cluster`.
    pub(crate) fn among(bootstrap: &[Endpoint]) -> Self {
        let unheard: BTreeSet<Endpoint> = bootstrap.iter().cloned().collect();
        if unheard.len() < 2 { Self::default() } else { Self { state: State::Unasked, unheard, ..Self::default() } }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.state == State::Known
    }

    /// Whether the home is known, and no further answer can change that.
    pub(crate) fn is_certain(&self) -> bool {
        self.is_known() && self.unheard.is_empty()
    }

    pub(crate) fn is_unasked(&self) -> bool {
        self.state == State::Unasked
    }

    /// The addresses that are still to be asked.
    pub(crate) fn unheard(&self) -> &BTreeSet<Endpoint> {
        &self.unheard
    }

    /// Notes the answer of any cluster, and the bootstrap address that it came from if that is known. The first answer always comes
    /// from one, because the client knows no others yet.
    pub(crate) fn hear(&mut self, from: Option<&Endpoint>, answer: &RoutingResponse) {
        let Some(id) = cluster_of(answer).ok().filter(|_| !self.unheard.is_empty()) else { return };
        let advertised = answer.brokers.iter().filter_map(|broker| Endpoint::try_from(broker.client.clone()?).ok());
        let mut is_listed = from.is_some();
        for address in advertised.chain(from.cloned()) {
            is_listed |= self.unheard.remove(&address);
        }
        let first = *self.cluster.get_or_insert(id);
        if is_listed && first != id {
            self.state = State::Ambiguous([first, id]);
            self.unheard.clear();
        } else if self.unheard.is_empty() {
            self.state = State::Known;
        }
    }

    /// The addresses that are still unheard were asked in vain.
    pub(crate) fn note_silence(&mut self) {
        if self.is_unasked() && self.cluster.is_some() {
            self.state = State::Known;
        }
    }

    /// Refuses a topic in no link if the addresses have led to two clusters.
    pub(crate) fn check(&self, topic: &str) -> Result<(), Error> {
        match self.state {
            State::Unasked | State::Known => Ok(()),
            State::Ambiguous(clusters) => Err(Error::AmbiguousTopic { topic: topic.to_owned(), clusters }),
        }
    }
}
