//! Findings about brokers that are not active, or behind the metadata.

use super::finding::{Finding, Kind};
use super::reports::Reports;
use protocol::ids::Millis;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::image::MetadataImage;

pub(super) fn findings(image: &MetadataImage, reports: &Reports, now: Millis, found: &mut Vec<Finding>) {
    if !image.brokers.iter().any(|broker| !broker.is_fenced()) {
        found.push(Finding {
            why: format!("{} are registered", image.brokers.iter().count()),
            cost: "no record can be written or read".to_owned(),
            next: "start the brokers, and check their logs".to_owned(),
            ..Finding::new(Kind::NoActiveBroker, "no broker is active")
        });
    }
    found.extend(image.brokers.iter().filter_map(|broker| match broker.state {
        BrokerState::Active => lagging(reports, broker, now),
        BrokerState::Fenced | BrokerState::ShuttingDown => Some(inactive(image, reports, broker)),
    }));
}

fn lagging(reports: &Reports, broker: &Broker, now: Millis) -> Option<Finding> {
    let name = format!("broker {}", broker.id);
    let Some(report) = reports.brokers.get(&broker.id) else {
        return Some(Finding {
            why: format!("the active controller took over {} ms ago", now.saturating_sub(reports.active_since)),
            next: "ask again in a moment".to_owned(),
            ..Finding::of(Kind::NotHeardYet, &name, "has not sent a heartbeat yet")
        });
    };
    report.lags.then(|| Finding {
        why: "it has not applied recent metadata".to_owned(),
        cost: "clients that ask it are sent to former leaders".to_owned(),
        next: "check its log, and its network connection to the controllers".to_owned(),
        ..Finding::of(Kind::BrokerBehind, &name, "is behind the metadata")
    })
}

fn inactive(image: &MetadataImage, reports: &Reports, broker: &Broker) -> Finding {
    let name = format!("broker {}", broker.id);
    let replicas = image.topics.replica_count_on(broker.id);
    let leaves = broker.state == BrokerState::ShuttingDown;
    let state = if leaves { "is shutting down" } else { "is fenced" };
    let why = reports.brokers.get(&broker.id).map(|report| report.why.join("; ")).filter(|why| !why.is_empty());
    let kind = if replicas == 0 { Kind::EmptyBrokerDown } else { Kind::BrokerDown };
    let caution = match reports.unheard.contains(&broker.id) && !reports.set_aside_on.contains(&broker.id) {
        true => {
            "; this controller may lack its last report, so look for records in its folder `strays/acknowledged` before you give up its disk"
        }
        false => "",
    };
    Finding {
        why: why.unwrap_or_else(|| if leaves { "it was asked to stop" } else { "it does not answer" }.to_owned()),
        cost: match replicas {
            0 => String::new(),
            1 => "its replica is not available".to_owned(),
            _ => format!("its {replicas} replicas are not available"),
        },
        next: match (leaves, replicas) {
            (true, _) => "it stops once other brokers lead its partitions".to_owned(),
            (_, 0) => {
                format!("it has no replicas; if it is gone for good, `seawall broker remove {}`{caution}", broker.id)
            }
            _ => format!("start it; if it is gone for good, `seawall broker drain {}`{caution}", broker.id),
        },
        ..Finding::of(kind, &name, state)
    }
}
