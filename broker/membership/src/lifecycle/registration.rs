//! The steps of a registration: register with the active controller, store the epoch, and prove which replicas lost
//! nothing in the restart.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BatchNo, BrokerEpoch};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{METADATA_VERSION_MAX, METADATA_VERSION_MIN, NamedListener};
use protocol::rpc::convert::{topic_id_bytes, uuid_bytes};
use protocol::rpc::pb::admin::v1::DescribeClusterRequest;
use protocol::rpc::pb::common::v1::ClusterRef;
use protocol::rpc::pb::lifecycle::v1 as wire;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use transport::channel::{admin_client, lifecycle_client};

use super::parts::{Event, LifecycleParts, Registrant};
use super::state::Input;
use crate::controllers::{CallOptions, Repeat};
use crate::limits;
use broker_engine::disk::recovery;
use broker_engine::disk::restart_state::RestartState;
use broker_engine::fatal::Fatal;
use broker_engine::partition::unconfirmed;

fn command() -> CallOptions {
    CallOptions::command(Repeat::Harmless, Duration::from_millis(limits::REGISTER_DEADLINE_MS))
}

/// Waits until this broker has applied everything that the active controller has. With an older image, which a freshly
/// started controller may serve, the broker could claim the wrong previous epoch. The lifecycle task is told the target
/// batch, and switches the feed to another controller if the feed does not reach it.
async fn catch_up(parts: &LifecycleParts, events: &mpsc::Sender<Event>) -> Result<(), ApiError> {
    let call = parts.handles.controllers.call(command(), |calls| {
        let mut client = admin_client(calls.channel());
        async move { client.describe_cluster(DescribeClusterRequest {}).await }
    });
    let goal = BatchNo(call.await?.batch_no);
    events.send(Event::Input(Input::ActiveControllerAt(goal))).await.ok();
    let mut applied = parts.handles.images.subscribe();
    let patience = Duration::from_millis(limits::REGISTER_DEADLINE_MS);
    match tokio::time::timeout(patience, applied.wait_for(|at| *at >= goal)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(ApiError::new(ErrorCode::Timeout, format!("the feed has not reached batch {goal} yet"))),
    }
}

pub(super) async fn register(
    parts: &LifecycleParts,
    events: &mpsc::Sender<Event>,
) -> Result<(wire::RegisterResponse, BrokerEpoch), ApiError> {
    catch_up(parts, events).await?;
    let (request, claimed) =
        request(&parts.registrant, &parts.restart_state, &parts.handles.images.load(), parts.handles.images.cluster());
    let request = wire::RegisterRequest { disk_counter: parts.handles.vitals.disk_counter(), ..request };
    let call = parts.handles.controllers.call(command(), |calls| {
        let (mut client, request) = (lifecycle_client(calls.channel()), request.clone());
        async move { client.register(request).await }
    });
    Ok((call.await?, claimed))
}

fn named(listener: &NamedListener) -> wire::NamedListener {
    wire::NamedListener { name: listener.name.clone(), endpoint: Some((&listener.endpoint).into()) }
}

/// Builds the registration request from this image, and returns the previous epoch that it claims. If the request is
/// refused as stale, the next one is built from a newer image.
fn request(
    who: &Registrant,
    restart_state: &RestartState,
    image: &MetadataImage,
    cluster: ClusterRef,
) -> (wire::RegisterRequest, BrokerEpoch) {
    let seen = image.brokers.view(who.me);
    // The controllers have to see an epoch that they have never given out, since it shows that they have gone back.
    let stored = BrokerEpoch(restart_state.epoch);
    let claimed =
        if image.lacks_registration(who.me, stored) { stored } else { restart_state.claim(seen.last_unfenced) };
    let known = who.known_history(image);
    let request = wire::RegisterRequest {
        cluster: Some(cluster),
        broker_id: who.me.0,
        incarnation: uuid_bytes(who.process_id),
        internal: Some((&who.internal).into()),
        client: Some((&who.client).into()),
        listeners: who.listeners.iter().map(named).collect(),
        locality: who.locality.clone(),
        directories: vec![uuid_bytes(who.directory)],
        min_metadata_version: u32::from(METADATA_VERSION_MIN),
        max_metadata_version: u32::from(METADATA_VERSION_MAX),
        previous_broker_epoch: claimed.0,
        clean_shutdown: restart_state.is_clean(claimed),
        seen_broker_epoch: seen.registered.map_or(0, |e| e.0),
        seen_last_unfenced_epoch: seen.last_unfenced.map_or(0, |e| e.0),
        applied_batch_no: known.batch_no.0,
        applied_chain_hash: known.chain_hash,
        applied_tenure_id: Some(known.tenure_id.unwrap_or(0)),
        ..Default::default()
    };
    (request, claimed)
}

/// Sends the list of partitions that provably lost nothing, in chunks. Even an empty list has one chunk, marked as the
/// last.
pub(super) async fn send_proof(
    parts: &LifecycleParts,
    epoch: BrokerEpoch,
    claimed: Option<BrokerEpoch>,
) -> Result<(), ApiError> {
    let cluster = parts.handles.images.cluster();
    let me = parts.registrant.me;
    let image = parts.handles.images.load();
    let proved = claimed.map(|claimed| parts.restart_state.proof(&image, me, claimed)).unwrap_or_default();
    let mut chunks: Vec<&[_]> = proved.chunks(limits::PROOF_PARTITIONS_PER_REQUEST).collect();
    if chunks.is_empty() {
        chunks.push(&[]);
    }
    let count = chunks.len();
    for (number, chunk) in chunks.into_iter().enumerate() {
        let mut topics: BTreeMap<_, Vec<u32>> = BTreeMap::new();
        for at in chunk {
            topics.entry(at.topic).or_default().push(at.partition);
        }
        let proved = |(topic, partitions)| wire::ProvedTopic { topic_id: topic_id_bytes(topic), partitions };
        let request = wire::ProveRestartRequest {
            cluster: Some(cluster.clone()),
            broker_id: me.0,
            broker_epoch: epoch.0,
            proved: topics.into_iter().map(proved).collect(),
            last: number + 1 == count,
        };
        let call = parts.handles.controllers.call(command(), |calls| {
            let (mut client, request) = (lifecycle_client(calls.channel()), request.clone());
            async move { client.prove_restart(request).await }
        });
        call.await.map_err(|error| match error.code {
            ErrorCode::StaleBrokerEpoch => error,
            _ => ApiError::new(ErrorCode::Timeout, error.message),
        })?;
    }
    tracing::info!(proved = proved.len(), "restart proof sent");
    Ok(())
}

/// Stores the new epoch, and before that marks the [`unconfirmed`] logs. Tries again while the disk has no room.
pub(super) async fn store_epoch(
    parts: Arc<LifecycleParts>,
    events: mpsc::Sender<Event>,
    claimed: BrokerEpoch,
    epoch: BrokerEpoch,
    history_confirmed: bool,
) {
    let incarnation = parts.handles.controllers.history.incarnation();
    let store = move |parts: Arc<LifecycleParts>| {
        // A process that registers again has followed the metadata since its first registration.
        let (image, is_first) = (parts.handles.images.load(), parts.registered.borrow().is_none());
        if is_first && parts.registrant.lacks_proof(&image, history_confirmed) {
            unconfirmed::mark(&parts.data, &image, parts.registrant.me)?;
        }
        if incarnation > 1 {
            parts.handles.controllers.history.store(&parts.data, incarnation)?;
        }
        recovery::store_epoch(&parts.data, epoch, claimed)
    };
    let mut tick = tokio::time::interval(Duration::from_millis(broker_engine::limits::STORE_RETRY_MS));
    loop {
        tick.tick().await;
        let shared = parts.clone();
        let stored = match transport::machine::blocking(move || store(shared)).await {
            Ok(stored) => stored,
            Err(error) if error.is_panic() => {
                return parts.halt.halt(&Fatal::Invariant(format!("storing the broker epoch: {error}")));
            }
            // The process is ending.
            Err(_) => return,
        };
        match stored {
            Err(error) if error.shortage().is_some() => {
                tracing::warn!(%error, "no room to store the broker epoch: trying again");
            }
            Err(error) => return parts.halt.halt(&Fatal::Disk(format!("broker state: {error}"))),
            Ok(()) => return drop(events.send(Event::EpochStored(epoch)).await),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::parts::HistoryPoint;
    use protocol::ids::BrokerId;
    use protocol::metadata::backup::Tenure;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{BrokerRef, Endpoint, Fact};
    use uuid::Uuid;

    fn registrant(me: BrokerId, stored: Option<HistoryPoint>) -> Registrant {
        let endpoint = Endpoint { host: "h".into(), port: 1 };
        Registrant {
            me,
            process_id: Uuid::nil(),
            internal: endpoint.clone(),
            client: endpoint,
            listeners: Vec::new(),
            locality: "eu/a/1".to_owned(),
            directory: Uuid::nil(),
            stored,
        }
    }

    #[test]
    fn a_registration_names_the_batch_on_disk_unless_a_recovery_has_followed() {
        let at = |incarnation, batch_no| {
            let mut image =
                MetadataImage { batch_no: BatchNo(batch_no), chain_hash: 100 + batch_no, ..Default::default() };
            image.cluster.incarnation = incarnation;
            image
        };
        let named = |stored: Option<MetadataImage>, image: MetadataImage| {
            let who = registrant(BrokerId(1), stored.as_ref().map(HistoryPoint::of));
            let (request, _) = request(&who, &RestartState::default(), &image, ClusterRef::default());
            (request.applied_batch_no, request.applied_chain_hash)
        };
        assert_eq!(named(Some(at(1, 50)), at(1, 2)), (50, 150));
        assert_eq!(named(Some(at(1, 50)), at(1, 70)), (50, 150), "a longer history may be another one");
        assert_eq!(named(Some(at(1, 50)), at(protocol::metadata::recovery::next_incarnation(1, 7), 70)), (70, 170));
        assert_eq!(named(None, at(1, 2)), (2, 102));
    }

    #[test]
    fn only_a_confirmed_copy_or_shutdown_or_a_recovery_spares_a_broker_its_doubt() {
        let of = |incarnation| {
            let mut image = MetadataImage::default();
            image.cluster.incarnation = incarnation;
            image
        };
        let (with, without) = (registrant(BrokerId(1), Some(HistoryPoint::of(&of(1)))), registrant(BrokerId(1), None));
        let nothing = wire::RegisterResponse::default();
        let history = wire::RegisterResponse { history_confirmed: true, ..Default::default() };
        let shutdown = wire::RegisterResponse { shutdown_confirmed: true, ..Default::default() };
        let doubts = |who: &Registrant, incarnation: u64, answer: &wire::RegisterResponse| {
            who.lacks_proof(&of(incarnation), who.is_confirmed_by(answer))
        };
        assert!(doubts(&with, 1, &nothing) && !doubts(&with, 1, &history));
        assert!(!doubts(&with, 2, &nothing));
        assert!(doubts(&without, 1, &history), "the controllers have only confirmed their own image");
        assert!(!doubts(&without, 1, &shutdown));
    }

    #[test]
    fn a_registration_names_the_tenure_of_the_batch_on_disk() {
        let written_in = |id| {
            let mut image = MetadataImage { batch_no: BatchNo(50), ..Default::default() };
            image.backup.tenures = Arc::new(vec![Tenure { id, after: BatchNo(20) }]);
            image
        };
        let named = |stored: &MetadataImage| {
            let who = registrant(BrokerId(1), Some(HistoryPoint::of(stored)));
            request(&who, &RestartState::default(), &written_in(8), ClusterRef::default()).0.applied_tenure_id
        };
        assert_eq!([named(&written_in(7)), named(&MetadataImage::default())], [Some(7), Some(0)]);
    }

    /// Brokers 1 and 2 of the image were unfenced under epochs 1 and 2.
    #[test]
    fn a_registration_refused_as_stale_is_made_anew_from_what_the_image_shows_by_then() {
        let me = BrokerId(2);
        let who = registrant(me, None);
        // The process before this one was registered and stored epoch 3. Only the image says whether it was unfenced.
        let restart_state = RestartState { epoch: 3, earlier: Some(2), clean: Some(3), ..RestartState::default() };
        let made = |image: &MetadataImage| {
            let (request, claimed) = request(&who, &restart_state, image, ClusterRef::default());
            assert_eq!(request.previous_broker_epoch, claimed.0);
            (claimed.0, request.seen_broker_epoch, request.seen_last_unfenced_epoch, request.clean_shutdown)
        };
        assert_eq!(made(&MetadataImage::default()), (3, 0, 0, true), "a broker that the image does not know");

        let mut image = broker_engine::testing::brokers();
        assert_eq!(made(&image), (3, 2, 2, true), "the controllers have never given out epoch 3");
        let known = image.brokers.get(me).expect("broker 2 is in it").clone();
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: me, epoch: known.epoch }));
        broker_engine::testing::registered(&mut image, me.0, 3);
        assert_eq!(made(&image), (2, 3, 2, false));
        image.fold(&Fact::BrokerProved(BrokerRef { broker: me, epoch: BrokerEpoch(3) }));
        image.fold(&Fact::BrokerUnfenced(BrokerRef { broker: me, epoch: BrokerEpoch(3) }));
        assert_eq!(made(&image), (3, 3, 3, true), "the earlier process was unfenced after all");
    }
}
