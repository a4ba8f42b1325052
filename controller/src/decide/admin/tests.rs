//! Admin commands from request to response.

use super::*;
use crate::decide::check_fields;
use crate::decide::command::Command;
use crate::decide::tests::world::{World, assert_names, execute};
use protocol::rpc::convert;

#[test]
fn a_topic_is_created_as_requested_and_not_at_all_if_only_validated() {
    let mut world = World::of(3);
    let request = wire::CreateTopicRequest { name: "t".into(), partitions: 2, replicas: 3, ..Default::default() };
    let validate = wire::CreateTopicRequest { validate_only: true, ..request.clone() };
    let validated = world.execute(validate).expect("it could be created");
    assert_eq!(validated.partitions.len(), 2);
    assert!(world.image.topics.by_name("t").is_none());
    let created = world.execute(request).expect("created");
    assert!(created.partitions.iter().all(|p| p.satisfies && p.replicas.len() == 3), "{created:?}");
    let topic = world.image.topics.by_name("t").expect("it exists");
    assert_eq!((convert::topic_id_bytes(topic.id), topic.partitions.len()), (created.topic_id, 2));
}

#[test]
fn fields_without_a_meaning_are_refused_by_name() {
    let mut world = World::of(1);
    let mut refused = |command: Command, field: &str, value: &str| {
        let Command::Execute(request) = &command else { panic!("{command:?}") };
        let error = check_fields(&request.command).expect_err("refused by any controller");
        assert_names(&error, ErrorCode::InvalidRequest, field, value);
        assert_eq!(world.refused(command), error);
    };
    refused(execute(wire::AlterConfigsRequest::default()), "kind", "0");
    refused(execute(wire::ShutdownBrokerRequest::default()), "broker_id", "0");
    refused(execute(wire::RemoveBrokerRequest::default()), "broker_id", "0");
    let moves = vec![wire::Move { topic: "t".into(), ..Default::default() }];
    refused(execute(wire::ReassignRequest { moves, ..Default::default() }), "to", "[]");
    let unnumbered = wire::ElectLeadersRequest { topic: "t".into(), partition: -2, ..Default::default() };
    refused(execute(unnumbered), "partition", "-2");
    refused(execute(wire::ElectLeadersRequest { chosen: -1, ..Default::default() }), "chosen", "-1");
}
