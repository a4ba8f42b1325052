//! Looks for a group or transactional id that wider terms would bring into a link. It changes nothing.

use kafka::messages::{ListGroupsRequest, ListTransactionsRequest};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::rpc::links;
use protocol::rpc::pb::links::v1::FindNames;

use crate::Caller;
use crate::groups::client;
use crate::transaction_coordinators::Transactions;
use broker_coordinators::Coordinators;

/// The first one in words, or an empty text. Fails unless all of the coordinators answer.
pub async fn find(groups: &Coordinators, ids: &Transactions, request: FindNames) -> Result<String, ApiError> {
    let (image, me) = (groups.images.load(), client(&Caller::own(), 0));
    let terms = links::terms(&request.terms.unwrap_or_default())?;
    for partition in request.group_partitions {
        let question = groups::Request::List(ListGroupsRequest::default());
        let answer = groups.ask_partition(place(&image, OFFSETS_TOPIC, partition)?, me.clone(), question).await;
        let Ok(groups::Response::List(listed)) = answer else { return Err(silent(OFFSETS_TOPIC, partition)) };
        let mut names = listed.iter().map(|group| &group.group_id);
        if let Some(name) = names.find(|name| terms.groups.matches(name) && image.links.of_group(name).is_none()) {
            return Ok(format!("group {name}"));
        }
    }
    for partition in request.transaction_partitions {
        let question =
            transactions::Request::List(ListTransactionsRequest { duration_filter: -1, ..Default::default() });
        let at = place(&image, TRANSACTIONS_TOPIC, partition)?;
        let listed = match ids.coordinators.ask_partition(at, me.clone(), question).await {
            Ok(transactions::Response::List(listed)) if listed.error_code == 0 => listed.transaction_states,
            _ => return Err(silent(TRANSACTIONS_TOPIC, partition)),
        };
        let is_added =
            |id: &&String| terms.transactional_ids.matches(id) && image.links.of_transactional_id(id).is_none();
        if let Some(id) = listed.iter().map(|state| &state.transactional_id).find(is_added) {
            return Ok(format!("transactional id {id}"));
        }
    }
    Ok(String::new())
}

fn place(image: &MetadataImage, topic: &str, partition: u32) -> Result<TopicPartition, ApiError> {
    let topic = image.topics.by_name(topic).ok_or_else(|| silent(topic, partition))?.id;
    Ok(TopicPartition { topic, partition })
}

fn silent(topic: &str, partition: u32) -> ApiError {
    ApiError::new(ErrorCode::NotCoordinator, format!("{topic}/{partition} has no coordinator here that answers"))
}
