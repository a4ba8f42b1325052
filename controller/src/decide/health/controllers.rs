//! Findings about controllers and their votes.

use super::finding::{Finding, Kind};
use super::reports::{ControllerReport, Reports};
use crate::decide::limits::{CONTROLLER_LAG_MAX, CONTROLLER_SILENT_MS, CONTROLLER_SUSPECT_MS};
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;

pub(super) fn findings(image: &MetadataImage, reports: &Reports, now: Millis, found: &mut Vec<Finding>) {
    let voters = &reports.controllers;
    let patience = reports.timers.election_max_ms.max(CONTROLLER_SILENT_MS);
    let doubted = reports.timers.election_max_ms.max(CONTROLLER_SUSPECT_MS);
    // For a controller that has never answered, the silence counts from the takeover.
    let silence = |c: &ControllerReport| now.saturating_sub(c.heard.unwrap_or(reports.active_since));
    let others = || voters.iter().filter(|c| !c.active);
    let down: Vec<_> = others().filter(|c| silence(c) >= patience).collect();
    let (left, needed) = (voters.len().saturating_sub(down.len()), voters.len() / 2 + 1);
    for controller in others() {
        let name = format!("controller {}", controller.id);
        let silence = silence(controller);
        if silence >= patience {
            found.push(Finding {
                cost: format!("{left} of {} controllers are left; every change needs {needed}", voters.len()),
                next_loss: match left.saturating_sub(needed) {
                    0 => "no leader would be elected and nothing could be changed".to_owned(),
                    spare => format!("{spare} more may be lost before nothing can be changed"),
                },
                ..silent(controller, &name, silence)
            });
        } else if controller.heard.is_none() || silence >= doubted {
            // The controller may have stopped, or may have restarted without its data.
            let since = controller.heard.map_or("the active controller took over", |_| "its last answer came");
            found.push(Finding {
                why: format!("{since} {silence} ms ago"),
                next: "ask again in a moment".to_owned(),
                ..Finding::of(Kind::NotHeardYet, &name, "has not answered lately")
            });
        } else if controller.lag.is_none_or(|lag| lag > CONTROLLER_LAG_MAX) {
            let lag =
                controller.lag.map_or("it has confirmed nothing yet".to_owned(), |l| format!("it lacks {l} entries"));
            found.push(Finding {
                why: lag,
                cost: "until it has caught up it cannot take over, and does not count towards a majority".to_owned(),
                next_loss: format!("if another controller is lost, changes wait for this one: each needs {needed}"),
                next: "it should catch up by itself; if it does not, check its log and its disk".to_owned(),
                ..Finding::of(Kind::ControllerBehind, &name, "is behind")
            });
        }
    }
    found.extend(no_fault_tolerance(image, voters.len()));
    if reports.joint {
        found.push(Finding {
            why: "both the old and the new set of voters are in force".to_owned(),
            cost: "every change needs a majority of each".to_owned(),
            next: "`seawall quorum status`; the change completes by itself once a majority of each set answers"
                .to_owned(),
            ..Finding::new(Kind::VotersChanging, "a change of voters is not complete")
        });
    }
    found.extend(reports.critical_data_centres.iter().map(|(centre, why)| Finding {
        why: why.clone(),
        next: "spread the voters: `seawall quorum add`".to_owned(),
        ..Finding::new(Kind::VotersInOneCentre, format!("the loss of data centre {centre} would stop the controllers"))
    }));
}

/// Why a controller does not vote, and what to do.
fn silent(controller: &ControllerReport, name: &str, silence: Millis) -> Finding {
    match &controller.sealed_for {
        Some(lost) => Finding {
            why: format!("a failover from {lost} has sealed it and has not finished, so it does not vote"),
            next: format!(
                "undo that with `seawall dc failover --lost {lost} --cancel`; if {lost} is lost, run `seawall dc failover --lost {lost}` again"
            ),
            ..Finding::of(Kind::ControllerSealed, name, "is sealed")
        },
        None => Finding {
            why: format!("the active controller has heard nothing from it for {} s", silence / 1_000),
            next: "check its process, its log and its disk; if the disk is lost, format a new one as before the first start, and start it"
                .to_owned(),
            ..Finding::of(Kind::ControllerDown, name, "does not answer")
        },
    }
}

/// A quorum of one or two voters survives no failure. That may be intended, so it is only a note, unless there were
/// more voters before a recovery.
fn no_fault_tolerance(image: &MetadataImage, voters: usize) -> Option<Finding> {
    let former = usize::from(image.cluster.former_voters);
    let few = if voters == 1 { "there is only one" } else { "there are two, and every change needs both" };
    let (kind, why) = match voters < former {
        true => (Kind::ControllersMissing, format!("{few}; before the recovery there were {former}")),
        false => (Kind::NoSpareController, few.to_owned()),
    };
    (1..=2).contains(&voters).then(|| Finding {
        why,
        next_loss: "no leader would be elected and nothing could be changed".to_owned(),
        next:
            "format more controllers with `seawall format controller --join`, start them, and `seawall quorum add` them"
                .to_owned(),
        ..Finding::new(kind, "no controller may fail")
    })
}
