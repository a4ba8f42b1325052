//! `seawall dev --layout 2regions`: starts both clusters and the WAN, and at the first start links them. If anything fails before they are
//! ready, all processes are stopped again.

use super::{UpArgs, admin, announce, check_existing, command_name, credentials, data_dir_option, for_kafka};
use super::{backup, console_login, print_changes, print_killed, start, start_console};
use crate::dev::cluster::Cluster;
use crate::dev::error::DevError;
use crate::dev::layout::bootstrap;
use crate::dev::regions::{NAMES, Regions};
use crate::dev::wan::Conditions;
use crate::dev::{console, discovery, ports, secure};
use crate::limits;
use crate::signals::Signals;
use client::Error;
use client::admin::wire_links::CreateLinkRequest;
use client::admin::{Admin, wire};
use client::cli::Exit;
use protocol::error::ErrorCode;
use std::collections::BTreeSet;
use std::path::Path;
use tokio::time::{Instant, sleep};
use transport::{errln, out, outln};

const LINK: &str = "dr";

pub(super) async fn run(place: &Cluster, args: &UpArgs, signals: &mut Signals) -> Result<Exit, DevError> {
    let regions = Regions::new(place)?;
    prepare(&regions, args)?;
    let starting = async { Ok::<_, DevError>((start_all(&regions, args).await?, start_backups(&regions).await?)) };
    let outcome = tokio::select! {
        outcome = starting => outcome,
        _ = signals.next() => return stop(&regions).map(|()| Exit::Other),
    };
    let (has_link, mut notes) = outcome.inspect_err(|_| drop(regions.stop()))?;
    let other = announce(place);
    let option = data_dir_option(place, other.is_some());
    for (name, cluster) in regions.named() {
        let login = console_login(cluster, &cluster.state()?);
        notes.extend(start_console(cluster, args).map(|url| format!("The console of {name} is at {url}{login}\n")));
    }
    out!("{}", welcome(&regions, has_link, &notes, other.as_deref(), &option)?);
    if args.detach {
        outln!("  {} dev stop{option}", command_name());
        return Ok(Exit::Ok);
    }
    errln!("Ctrl-C stops both clusters.");
    watch(&regions, signals).await?;
    discovery::remove(place.root());
    Ok(Exit::Ok)
}

/// Creates the regions, or checks that the existing ones fit the arguments. Kafka's port is offered to the first.
fn prepare(regions: &Regions, args: &UpArgs) -> Result<(), DevError> {
    let [east, _] = regions.clusters();
    if regions.is_formatted() {
        if regions.running()? > 0 {
            let root = regions.root().display();
            return Err(DevError::Refused(format!(
                "the regions in {root} are already running; `seawall dev stop` stops them"
            )));
        }
        check_existing(east, &east.state()?, &args.in_region(NAMES[0]))?;
        let before = regions.conditions()?;
        regions.set_conditions(Conditions {
            rtt_ms: args.wan_rtt.unwrap_or(before.rtt_ms),
            is_cut: false,
            ..before
        })?;
    } else {
        let rtt_ms = args.wan_rtt.unwrap_or(limits::DEV_WAN_RTT_MS);
        let specs = NAMES.map(|name| args.in_region(name).spec());
        regions.create_each(specs, Conditions { rtt_ms, ..Conditions::default() })?;
    }
    if args.no_kafka_port { ports::withdraw(east.root()) } else { east.offer_port(limits::KAFKA_PORT) }
}

/// Returns whether the regions have the link that this command creates.
async fn start_all(regions: &Regions, args: &UpArgs) -> Result<bool, DevError> {
    regions.start_wan()?;
    let [east, west] = regions.clusters();
    let [of_east, of_west] = NAMES.map(|name| format!("{name}: "));
    // Both run to their end, so that none is still starting nodes when all are stopped.
    let (eastern, western) = tokio::join!(start(east, &of_east), start(west, &of_west));
    let is_secure = eastern.and(western)?.spec.secure;
    let mirror = admin(west)?;
    if !regions.is_set_up()? {
        for cluster in regions.clusters().iter().filter(|_| is_secure) {
            let admin = admin(cluster)?;
            retried("create the link's user", || secure::add_link_user(cluster.root(), &admin)).await?;
        }
        if !args.no_link {
            retried("create the link", || create_link(&mirror, is_secure)).await?;
            await_first_cut(&mirror).await;
        }
        regions.mark_set_up()?;
    }
    Ok(mirror.describe_link(LINK, false).await.is_ok())
}

/// Returns a line about each backup.
async fn start_backups(regions: &Regions) -> Result<String, DevError> {
    let mut lines = String::new();
    for (name, cluster) in regions.named() {
        lines.extend(backup::start(cluster).await?.map(|backup| backup.summary(name)));
    }
    Ok(lines)
}

/// New users and ACLs take a moment to reach every broker, so even a refusal may pass.
async fn retried<F: Future<Output = Result<(), Error>>>(what: &str, attempt: impl Fn() -> F) -> Result<(), DevError> {
    let deadline = Instant::now() + limits::DEV_LINK_PATIENCE;
    loop {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(DevError::NotReady(format!("cannot {what}: {error}")));
            }
            Err(_) => sleep(limits::DEV_CHECK_INTERVAL).await,
        }
    }
}

/// Links everything, unless an earlier attempt has.
async fn create_link(mirror: &Admin, is_secure: bool) -> Result<(), Error> {
    match mirror.describe_link(LINK, false).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownLink) => {}
        described => return described.map(drop),
    }
    let all = || vec!["*".to_owned()];
    let users = Vec::from_iter(is_secure.then(|| secure::APP.to_owned()));
    let terms = wire::LinkTerms { topics: all(), groups: all(), transactional_ids: all(), users, ..Default::default() };
    let request = CreateLinkRequest {
        name: LINK.to_owned(),
        peer: NAMES[0].to_owned(),
        terms: Some(terms),
        ..Default::default()
    };
    mirror.create_link(request).await.map(drop)
}

async fn await_first_cut(mirror: &Admin) {
    let deadline = Instant::now() + limits::DEV_LINK_PATIENCE;
    while !mirror.describe_link(LINK, false).await.is_ok_and(|link| link.rpo_ms.is_some()) {
        if Instant::now() > deadline {
            errln!("link {LINK} has no cut yet; `seawall link describe {LINK} -b {}` says why", NAMES[1]);
            return;
        }
        sleep(limits::DEV_WAN_POLL_INTERVAL).await;
    }
    errln!("link {LINK} is mirroring");
}

fn stop(regions: &Regions) -> Result<(), DevError> {
    errln!("stopping both clusters");
    print_killed(&regions.stop()?);
    Ok(())
}

/// Waits for a signal, or until no node runs. Prints which nodes stop or start.
async fn watch(regions: &Regions, signals: &mut Signals) -> Result<(), DevError> {
    let mut interval = tokio::time::interval(limits::DEV_CHECK_INTERVAL);
    let mut stopped = [BTreeSet::new(), BTreeSet::new()];
    loop {
        tokio::select! {
            _ = signals.next() => return stop(regions),
            _ = interval.tick() => {}
        }
        let mut any = false;
        for ((name, cluster), stopped) in regions.named().zip(&mut stopped) {
            any |= print_changes(cluster, &format!("{name}: "), stopped);
        }
        if !any {
            errln!("all nodes have stopped");
            for state in regions.clusters().iter().filter_map(|cluster| cluster.state().ok()) {
                console::stop(&state)?;
            }
            return regions.stop_wan();
        }
    }
}

/// What to try. `other` is the folder of another cluster that commands without options use, and `option` names this one instead.
fn welcome(
    regions: &Regions,
    has_link: bool,
    notes: &str,
    other: Option<&Path>,
    option: &str,
) -> Result<String, DevError> {
    let [east, west] = regions.clusters();
    let state = east.state()?;
    let [of_east, of_west] = [bootstrap(&state.nodes).join(","), bootstrap(&west.state()?.nodes).join(",")];
    let (intro, [at_east, at_west]) = match other {
        None => ("Seawall's own commands use east, or the region that -b names:\n".to_owned(), NAMES),
        Some(other) => {
            let (other, credentials) = (other.display(), credentials(east, &state));
            let exports = format!("  EAST={of_east}\n  WEST={of_west}\n{credentials}");
            let intro =
                format!("Another dev cluster is running in {other}, and commands will find that one. To use these:");
            (format!("{intro}\n\n{exports}"), ["$EAST", "$WEST"])
        }
    };
    let command = command_name();
    let (link, create) = match has_link {
        true => (format!("Link {LINK} copies all topics and groups, at first from east to west."), String::new()),
        false => {
            let create = format!("  {command} link create {LINK} --peer east --topics '*' --groups '*' -b {at_west}\n");
            ("Each has the other as a peer.".to_owned(), create)
        }
    };
    Ok(format!(
        "Seawall is running in two regions. {}
Each region is a cluster of its own. {link}
{notes}
  east  {of_east}
  west  {of_west}
  WAN   {}
  data  {}

{intro}
{create}  {command} topic create events --partitions 6 -b {at_east}
  seq 1 100000 | {command} produce events -b {at_east}
  {command} link describe {LINK} -b {at_west}
  {command} consume events --from earliest --until-end -b {at_west} | wc -l
  {command} dev kill --region east{option}
  {command} link failover {LINK} -b {at_west}
  {command} dev start --region east{option}
  {command} link resync {LINK} -b {at_east}
  {command} link switchover {LINK} -b {at_east}
  {command} dev wan --cut{option}
  {command} dev wan --heal{option}
  {command} dev status{option}
",
        for_kafka(east, &state),
        regions.conditions()?,
        regions.root().display(),
    ))
}
