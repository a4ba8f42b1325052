//! Takes away one data centre after the other, by killing or cutting it off, and checks the effect from both sides.
//! Each loss begins only when the cluster has recovered and leads partitions in every data centre.

use super::project::{Project, nodes};
use super::{CLIENT_PORT, CONTROLLER_PORT, DCS, Failure, HTTP_PORT, TOPIC, bootstrap, broker, controller};
use crate::chaos::history::RunHistory;
use crate::chaos::read_back;
use crate::checker::event::Step;
use crate::kit::{hold_fault, page_is_ok, within_patience, within_patience_async};
use client::ClientConfig;
use client::admin::{Admin, wire};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// How long a data centre is away: longer than every lease and session.
const LOST_FOR: Duration = Duration::from_secs(4);

/// Timeout of a connection. A round trip here takes microseconds.
const DIAL: Duration = Duration::from_millis(400);

/// How a data centre gets lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Its containers are killed.
    Kill,
    /// Its network is cut.
    Cut,
}

impl Kind {
    /// Its name in the history.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Kill => "kill",
            Kind::Cut => "cut",
        }
    }
}

/// Alternates between kills and cuts, and takes the data centres in turn.
pub fn plan(losses: u32) -> Vec<(Kind, u32)> {
    let first = *DCS.start();
    (0..losses)
        .map(|n| {
            let kind = if n % 2 == 0 { Kind::Kill } else { Kind::Cut };
            (kind, first + (n / 2 + n % 2) % 3)
        })
        .collect()
}

/// Causes one loss, ends it, and returns a line about it.
///
/// # Errors
/// The loss had no effect, or the cluster did not recover.
pub async fn lose(
    project: &Project,
    history: &RunHistory,
    admin: &Admin,
    kind: Kind,
    dc: u32,
) -> Result<String, Failure> {
    let role = wait_for_first_leaders(admin).await?.role_of(dc);
    let target = format!("dc{dc}");
    let id = history.planned(kind.name(), &target);
    let step = |step| history.fault(id, kind.name(), &target, step);
    step(Step::Begins);
    match kind {
        Kind::Kill => project.kill(dc)?,
        Kind::Cut => project.cut(dc)?,
    }
    let seen = match kind {
        Kind::Kill => project.is_down(dc).map(|()| "both processes are gone".to_owned())?,
        Kind::Cut => is_cut(project, dc)?,
    };
    step(Step::Confirmed(seen));
    hold_fault(LOST_FOR);
    match kind {
        Kind::Kill => project.start(dc)?,
        Kind::Cut => project.heal(dc)?,
    }
    step(Step::Ends);
    wait_until_whole().await?;
    Ok(format!("{:<4} {target}: it led {role}", kind.name()))
}

/// Whether this address accepts connections.
fn answers(address: &str) -> Result<bool, Failure> {
    let address: SocketAddr = address.parse().map_err(|error| format!("{address}: {error}"))?;
    Ok(TcpStream::connect_timeout(&address, DIAL).is_ok())
}

/// Checks that the data centre and the outside cannot reach each other, and that its own nodes can.
fn is_cut(project: &Project, dc: u32) -> Result<String, Failure> {
    for address in [controller(dc, CONTROLLER_PORT), broker(dc, CLIENT_PORT)] {
        if answers(&address)? {
            return Err(format!("dc{dc} is cut off, but {address} accepts clients"));
        }
    }
    for other in DCS.filter(|other| *other != dc) {
        if !answers(&broker(other, CLIENT_PORT))? {
            return Err(format!("dc{dc} is cut off, but so is broker-{other}"));
        }
        if project.reaches(&format!("broker-{dc}"), &controller(other, HTTP_PORT))? {
            return Err(format!("broker-{dc} is cut off, but reaches controller-{other}"));
        }
        if project.reaches(&format!("broker-{other}"), &broker(dc, HTTP_PORT))? {
            return Err(format!("broker-{other} reaches broker-{dc}, which is cut off"));
        }
    }
    if !project.reaches(&format!("broker-{dc}"), &controller(dc, HTTP_PORT))? {
        return Err(format!("broker-{dc} does not reach the controller of its own data centre"));
    }
    Ok("nobody reaches it, it reaches nobody, its nodes reach each other".to_owned())
}

/// Waits until every node is ready and every replica in sync.
///
/// # Errors
/// That takes too long.
pub async fn wait_until_whole() -> Result<(), Failure> {
    let addresses = DCS.flat_map(|dc| [controller(dc, HTTP_PORT), broker(dc, HTTP_PORT)]);
    for address in addresses {
        within_patience(&format!("{address} is ready"), || page_is_ok(&address, "/readyz"))?;
    }
    read_back::becomes_whole(&bootstrap(), TOPIC.topic).await.map(drop)
}

/// Who leads.
struct Leading {
    active_controller: u32,
    leaders: Vec<u32>,
}

impl Leading {
    /// What is lost with a data centre.
    fn role_of(&self, dc: u32) -> String {
        let led = self.leaders.iter().filter(|leader| **leader == dc).count();
        let active = if self.active_controller == dc { " and the controllers" } else { "" };
        format!("{led} of {} partitions{active}", self.leaders.len())
    }
}

/// Waits until the first replica of every partition leads it, and asks for that.
async fn wait_for_first_leaders(admin: &Admin) -> Result<Leading, Failure> {
    within_patience_async("every partition is led by its first replica", || async {
        let topics = [TOPIC.topic.to_owned()];
        let answer = admin.describe_topics(&topics, true).await.map_err(|error| error.to_string())?;
        let partitions: Vec<_> = answer.topics.into_iter().flat_map(|topic| topic.partitions).collect();
        let preferred =
            |p: &wire::PartitionState| p.replicas.first() == Some(&p.leader_id) && p.isr.len() == p.replicas.len();
        if partitions.len() == TOPIC.partitions as usize && partitions.iter().all(preferred) {
            let cluster = admin.describe_cluster().await.map_err(|error| error.to_string())?;
            let leaders = partitions.iter().map(|partition| partition.leader_id).collect();
            return Ok(Leading { active_controller: cluster.active_controller, leaders });
        }
        let topic = TOPIC.topic.to_owned();
        let request = wire::ElectLeadersRequest { topic, partition: -1, ..wire::ElectLeadersRequest::default() };
        admin.elect_leaders(request).await.map_err(|error| error.to_string())?;
        Err("leaders were asked to move back".to_owned())
    })
    .await
}

/// A client for admin commands.
///
/// # Errors
/// Does not happen, because the addresses are valid.
pub fn administrator() -> Result<Admin, Failure> {
    let config = ClientConfig::new(&bootstrap()).map_err(|error| error.to_string())?;
    Ok(Admin::new(config).with_timeout(Duration::from_secs(10)))
}

/// The names of all services.
pub fn services() -> Vec<String> {
    DCS.flat_map(nodes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn all_data_centres_are_lost_equally_often_in_each_way() {
        for (losses, least, most) in [(20, 3, 4), (12, 2, 2), (6, 1, 1)] {
            let mut times: BTreeMap<(&str, u32), u32> = BTreeMap::new();
            for (kind, dc) in plan(losses) {
                *times.entry((kind.name(), dc)).or_default() += 1;
            }
            assert_eq!(times.len(), 6, "{times:?}");
            assert!(times.values().all(|times| (least..=most).contains(times)), "{times:?}");
        }
        assert_eq!(plan(4).iter().filter(|(kind, _)| *kind == Kind::Kill).count(), 2);
    }
}
