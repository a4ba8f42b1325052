//! What the shell keeps about the source of one link: the addresses of its brokers, the names of its topics, and the
//! connections that are not in use.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{Millis, TopicId};
use protocol::metadata::record::Endpoint;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::exchange::{Exchange, Learned, Line, Route};
use crate::limits::{CONNECTION_IDLE_MS, CONNECTIONS_SPARE, SOURCE_ADDRESSES_MAX};
use crate::planner::{Lane, Question};

/// A broker, or any bootstrap server, and what the connection to it is for.
pub(crate) type LineId = (Option<u32>, Lane);

/// Dropping it closes all of its connections, also those in use.
#[derive(Debug)]
pub(crate) struct Peer {
    route: Arc<Route>,
    addresses: BTreeMap<u32, Endpoint>,
    names: BTreeMap<TopicId, String>,
    /// With the time of their last use.
    idle: BTreeMap<LineId, (Line, Millis)>,
    /// Connections to each broker that no lane has taken yet, with the time at which they were opened.
    spare: BTreeMap<u32, Vec<(Line, Millis)>>,
    pub(crate) dropped: CancellationToken,
}

impl Peer {
    pub(crate) fn new(route: Route) -> Self {
        let (addresses, names, idle, spare) = Default::default();
        Self { route: Arc::new(route), addresses, names, idle, spare, dropped: CancellationToken::new() }
    }

    pub(crate) fn exchange(&mut self, (broker, lane): LineId, question: Question) -> Result<Exchange, ApiError> {
        let address = match broker {
            Some(id) => Some(self.addresses.get(&id).cloned().ok_or_else(|| {
                let message = format!("peer {} lists no usable address for broker {id}", self.route.peer);
                ApiError::new(ErrorCode::PeerUnreachable, message)
            })?),
            None => None,
        };
        let is_current = |line: &Line| {
            line.connection.is_usable() && address.as_ref().is_none_or(|address| address == line.connection.address())
        };
        let spare =
            || std::iter::from_fn(|| self.spare.get_mut(&broker?)?.pop()).map(|(line, _)| line).find(is_current);
        let line = self.idle.remove(&(broker, lane)).map(|(line, _)| line).filter(is_current).or_else(spare);
        let names = match &question {
            Question::Starts(wanted) => {
                wanted.iter().filter_map(|(at, _)| Some((at.topic, self.names.get(&at.topic)?.clone()))).collect()
            }
            _ => BTreeMap::new(),
        };
        Ok(Exchange { route: self.route.clone(), line, address, lane, question, names })
    }

    pub(crate) fn answered(&mut self, id: LineId, line: Line, learned: Learned, now: Millis) {
        // Brokers that a response leaves out are kept, since its metadata may be the stale one.
        if self.addresses.len() > SOURCE_ADDRESSES_MAX && !learned.addresses.is_empty() {
            self.addresses.clear();
        }
        self.addresses.extend(learned.addresses);
        self.names.extend(learned.names);
        self.idle.insert(id, (line, now));
    }

    /// Keeps a connection for the first lane that has none.
    pub(crate) fn add_spare(&mut self, broker: u32, line: Line, now: Millis) {
        let spare = self.spare.entry(broker).or_default();
        if spare.len() < CONNECTIONS_SPARE {
            spare.push((line, now));
        }
    }

    /// Drops the other connections to a broker on which one has failed. Each would otherwise cost an attempt of its own.
    pub(crate) fn failed(&mut self, broker: Option<u32>) {
        self.idle.retain(|(to, _), _| *to != broker);
        self.spare.retain(|to, _| Some(*to) != broker);
    }

    pub(crate) fn close_idle(&mut self, now: Millis) {
        self.idle.retain(|_, (_, used_at)| now < *used_at + CONNECTION_IDLE_MS);
        self.spare.retain(|_, spare| {
            spare.retain(|(_, opened_at)| now < *opened_at + CONNECTION_IDLE_MS);
            !spare.is_empty()
        });
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}
