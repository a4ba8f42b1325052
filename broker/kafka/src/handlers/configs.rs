//! Describes and changes configs of topics, brokers and groups, under the names that Kafka's clients know ([`names`]).
//! A broker resource with an empty name stands for the cluster-wide defaults.

mod changes;
mod groups;
mod names;
mod values;

use ::access::ResourceType;
use ::kafka::error::KafkaError;
use ::kafka::messages::{
    AlterConfigsRequest, AlterConfigsResponse, AlterConfigsResponseAlterConfigsResourceResponse as Altered,
    ConfigResource as Listed, CreatableTopicConfig, CreatableTopicConfigs, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    IncrementalAlterConfigsResponseAlterConfigsResourceResponse as Changed, ListConfigResourcesRequest,
    ListConfigResourcesResponse,
};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::groups::check_group_id;
use protocol::metadata::configs::synonyms::{Changes, resolve};
use protocol::metadata::configs::{CLEANUP_POLICY, definition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::pb::admin::v1 as admin;
use std::time::Duration;

use super::topics::{distinct, find_for, outcome, repeated};
use crate::service::{Asked, Service};
use broker_requests::Caller;
use broker_requests::admin::each;
use broker_requests::limits::APPLIED_EVERYWHERE_MS_MAX;
use changes::{Change, replace, translate};
use names::{Entry, Type, of_broker, of_brokers, of_topic, of_topics};
use values::{NEW_TOPIC, Settings, Source};

/// Resource types, as Kafka's protocol numbers them.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// Broker loggers and client metrics: resource types that have no configs in Seawall.
const OTHERS: [i8; 2] = [8, 16];

/// The topic or broker that a request about configs names.
#[derive(Debug, Clone, Copy)]
struct Target {
    kind: i8,
    resource: ConfigResource,
}

impl Target {
    fn find(caller: &Caller, image: &MetadataImage, kind: i8, name: &str) -> Result<Self, ApiError> {
        if kind == BROKER {
            caller.check_cluster(image)?;
        }
        let resource = match kind {
            TOPIC => ConfigResource::Topic(find_for(caller, image, name)?.id),
            BROKER if name.is_empty() => ConfigResource::Cluster,
            BROKER => {
                let known = name.parse().ok().and_then(|id| image.brokers.get(BrokerId(id)));
                let limit = "the id of a registered broker (ids begin with 1), or nothing for the default of all";
                let unknown = || ApiError::bad(ErrorCode::InvalidRequest, "broker", name, limit);
                ConfigResource::Broker(known.ok_or_else(unknown)?.id)
            }
            _ => {
                let limit =
                    format!("{TOPIC} (topic), {BROKER} (broker) or {GROUP} (group); others have no configs here");
                return Err(ApiError::bad(ErrorCode::InvalidRequest, "resource type", kind, limit));
            }
        };
        Ok(Self { kind, resource })
    }

    fn entries(self) -> Vec<Entry> {
        if self.kind == TOPIC { of_topics().collect() } else { of_brokers().collect() }
    }

    fn entry(self, name: &str) -> Result<Entry, ApiError> {
        if self.kind == TOPIC { of_topic(name) } else { of_broker(name) }
    }

    /// Whether the config can be set on this resource. Most broker configs can only be set cluster-wide.
    fn has(self, entry: &Entry) -> bool {
        entry.key().is_none_or(|key| definition(key).is_some_and(|definition| definition.allowed_on(self.resource)))
    }
}

/// Describes a fixed value as a read-only config.
fn fact(name: &str, kind: Type, value: impl ToString, source: Source, meaning: &str) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: name.to_owned(),
        value: Some(value.to_string()),
        read_only: true,
        config_source: source as i8,
        config_type: kind as i8,
        documentation: Some(meaning.to_owned()),
        ..Default::default()
    }
}

/// The read-only configs that identify a broker: its address, id and rack.
fn facts_of_broker(broker: &Broker) -> Vec<DescribeConfigsResourceResult> {
    let fact = |name, kind, value: String, meaning| fact(name, kind, value, Source::Static, meaning);
    let listener = format!("CLIENT://{}:{}", broker.client.host, broker.client.port);
    vec![
        fact("advertised.listeners", Type::List, listener, "Address for applications"),
        fact("broker.id", Type::Int, broker.id.to_string(), "Number of the broker"),
        fact("broker.rack", Type::Text, broker.locality.to_string(), "Region, data centre and rack"),
        fact("node.id", Type::Int, broker.id.to_string(), "Number of the broker"),
    ]
}

/// Refuses a group that the caller may not use, or whose id is invalid.
fn check_group(caller: &Caller, image: &MetadataImage, group: &str) -> Result<(), ApiError> {
    caller.check(image, ResourceType::Group, group)?;
    check_group_id(group)
}

fn describe(
    caller: &Caller,
    image: &MetadataImage,
    wanted: &DescribeConfigsResource,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let mut configs = if wanted.resource_type == GROUP {
        check_group(caller, image, &wanted.resource_name)?;
        groups::describe(image, &wanted.resource_name)
    } else {
        let target = Target::find(caller, image, wanted.resource_type, &wanted.resource_name)?;
        let settings = Settings::of(image, target.resource);
        let mut configs: Vec<_> = target.entries().iter().filter_map(|entry| settings.describe(entry)).collect();
        if let ConfigResource::Broker(id) = target.resource {
            configs.extend(image.brokers.get(id).map(facts_of_broker).unwrap_or_default());
        }
        configs
    };
    if let Some(names) = wanted.configuration_keys.as_ref().filter(|names| !names.is_empty()) {
        configs.retain(|config| names.contains(&config.name));
    }
    Ok(configs)
}

/// The settings for a topic that a client creates with these configs.
pub(crate) fn of_new_topic(
    image: &MetadataImage,
    topic: &str,
    configs: &[CreatableTopicConfig],
) -> Result<Vec<(String, String)>, ApiError> {
    let mut wanted = Vec::with_capacity(configs.len());
    for config in configs {
        let entry = of_topic(&config.name)?;
        let value = config.value.as_deref().ok_or_else(|| entry.refuse("null", "a value"))?;
        wanted.push((entry, Change::Set(value)));
    }
    let changes = resolve(image, NEW_TOPIC, translate(&Settings::of_new_topic(image, topic), wanted)?)?;
    Ok(changes.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
}

/// Every config of a topic that was created with these settings.
pub(crate) fn describe_new_topic(
    image: &MetadataImage,
    topic: &str,
    settings: Vec<(String, String)>,
) -> Vec<CreatableTopicConfigs> {
    let image = image.with_configs(NEW_TOPIC, &settings.into_iter().map(|(key, value)| (key, Some(value))).collect());
    let settings = Settings::of_new_topic(&image, topic);
    let config = |described: DescribeConfigsResourceResult| CreatableTopicConfigs {
        name: described.name,
        value: described.value,
        read_only: described.read_only,
        config_source: described.config_source,
        is_sensitive: described.is_sensitive,
    };
    of_topics().filter_map(|entry| settings.describe(&entry)).map(config).collect()
}

pub(crate) async fn describe_configs(
    service: &Service,
    asked: &Asked,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = service.context.image(&asked.caller);
    let one = |(wanted, _): (DescribeConfigsResource, bool)| {
        let described = image.as_ref().map_err(Clone::clone).and_then(|image| describe(&asked.caller, image, &wanted));
        let (error_code, error_message) = outcome(&described);
        let mut configs = described.unwrap_or_default();
        for config in &mut configs {
            if !request.include_synonyms {
                config.synonyms.clear();
            }
            if !request.include_documentation {
                config.documentation = None;
            }
        }
        let (resource_type, resource_name) = (wanted.resource_type, wanted.resource_name);
        DescribeConfigsResult { error_code, error_message, resource_type, resource_name, configs }
    };
    // Describe each resource only once. Otherwise a small request could ask for a response that does not fit in memory.
    let resources = distinct(request.resources, |r| (r.resource_type, r.resource_name.clone()));
    DescribeConfigsResponse { results: resources.into_iter().map(one).collect(), ..Default::default() }
}

/// A request to change the configs of one resource.
#[derive(Debug)]
struct Alteration {
    kind: i8,
    name: String,
    /// The name, operation code and value of each config to change.
    configs: Vec<(String, i8, Option<String>)>,
    /// True for AlterConfigs, whose request is the complete set of configs: omitted ones are reset to their defaults.
    replaces: bool,
    validate_only: bool,
    /// The request names the same resource more than once.
    is_repeated: bool,
}

/// The operations of IncrementalAlterConfigs, as Kafka's protocol numbers them.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

impl Alteration {
    /// Validates the request, and returns the change that it asks for in each config.
    fn wanted(&self) -> Result<Vec<(&str, Change<'_>)>, ApiError> {
        let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidRequest, text));
        if self.is_repeated {
            return invalid("the request names this resource more than once".to_owned());
        }
        if let Some(name) = repeated(self.configs.iter().map(|(name, ..)| name)).first() {
            return invalid(format!("the request names the config {name} more than once"));
        }
        let mut wanted = Vec::with_capacity(self.configs.len());
        for (name, operation, value) in &self.configs {
            let change = match (*operation, value.as_deref()) {
                (DELETE, _) => Change::Unset,
                (SET, Some(value)) => Change::Set(value),
                (APPEND, Some(value)) => Change::Append(value),
                (SUBTRACT, Some(value)) => Change::Subtract(value),
                (SET..=SUBTRACT, None) => return invalid(format!("the config {name} has no value")),
                _ => return invalid(format!("{operation} is no operation on configs: there are {SET} to {SUBTRACT}")),
            };
            wanted.push((name.as_str(), change));
        }
        Ok(wanted)
    }

    /// Translates the request into the kind of resource and the changes to send to the controller.
    fn translate(&self, caller: &Caller, image: &MetadataImage) -> Result<(admin::ResourceKind, Changes), ApiError> {
        if self.kind == GROUP {
            check_group(caller, image, &self.name)?;
            let changes = groups::translate(image, &self.name, self.wanted()?, self.replaces)?;
            return Ok((admin::ResourceKind::ResourceGroup, changes));
        }
        let target = Target::find(caller, image, self.kind, &self.name)?;
        let mut wanted = Vec::with_capacity(self.configs.len());
        for (name, change) in self.wanted()? {
            let entry = match target.entry(name) {
                // Deleting an unknown config is a no-op. Tools that mirror a newer cluster send such deletions.
                Err(_) if change == Change::Unset => continue,
                entry => entry?,
            };
            match change {
                _ if target.has(&entry) => wanted.push((entry, change)),
                // This config cannot be set on this resource, so there is nothing to delete.
                Change::Unset => {}
                _ => {
                    let limit = "set for all brokers together: leave out the broker's id";
                    return Err(ApiError::bad(ErrorCode::InvalidConfig, "config name", name, limit));
                }
            }
        }
        let settings = Settings::of(image, target.resource);
        let mut changes =
            if self.replaces { replace(&settings, target.entries(), wanted)? } else { translate(&settings, wanted)? };
        if !image.cluster.allows(Feature::KafkaConfigs) {
            // The active controller may be too old to know Kafka's names.
            changes = resolve(image, target.resource, changes)?;
        }
        let kind = match target.resource {
            ConfigResource::Topic(_) => admin::ResourceKind::ResourceTopic,
            ConfigResource::Broker(_) => admin::ResourceKind::ResourceBroker,
            ConfigResource::Cluster => admin::ResourceKind::ResourceCluster,
        };
        Ok((kind, changes))
    }

    /// The present cleanup policy, if the request appends to it or subtracts from it.
    fn edited_policy(&self, caller: &Caller, image: &MetadataImage) -> Option<String> {
        let target = Target::find(caller, image, self.kind, &self.name).ok()?;
        let mut edits = self.configs.iter().filter(|(_, operation, _)| [APPEND, SUBTRACT].contains(operation));
        let is_edited =
            edits.any(|(name, ..)| target.entry(name).is_ok_and(|entry| entry.key() == Some(CLEANUP_POLICY)));
        image.shown_config(target.resource, CLEANUP_POLICY).filter(|_| is_edited).map(str::to_owned)
    }
}

async fn alter(service: &Service, asked: &Asked, alteration: Alteration) -> Result<(), ApiError> {
    let image = service.context.image(&asked.caller)?;
    // A refusal needs no controller. But an outdated image would drop changes as needless, or bring old values back.
    alteration.translate(&asked.caller, &image)?;
    let image = service.admin.image_for_change().await?;
    let (kind, changes) = alteration.translate(&asked.caller, &image)?;
    if changes.is_empty() {
        return Ok(());
    }
    let (mut set, mut unset) = (Vec::new(), Vec::new());
    for (key, value) in changes {
        match value {
            Some(value) => set.push(admin::ConfigEntry { key, value }),
            None => unset.push(key),
        }
    }
    let expected_cleanup_policy = alteration.edited_policy(&asked.caller, &image);
    let (name, validate_only) = (alteration.name, alteration.validate_only);
    let request =
        admin::AlterConfigsRequest { kind: kind.into(), name, set, unset, validate_only, expected_cleanup_policy };
    let altered = service.admin.execute(&asked.caller, request).await?;
    if !validate_only {
        // The client may read the new value from any broker, so wait until all of them have applied it.
        let patience = Duration::from_millis(APPLIED_EVERYWHERE_MS_MAX);
        service.admin.applied_everywhere(altered.batch_no, patience).await;
    }
    Ok(())
}

/// Changes some configs of each resource.
pub(crate) async fn incremental_alter_configs(
    service: &Service,
    asked: &Asked,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = distinct(request.resources, |r| (r.resource_type, r.resource_name.clone()));
    let responses = each(resources, |(resource, is_repeated)| {
        let (resource_type, resource_name) = (resource.resource_type, resource.resource_name);
        let alteration = Alteration {
            kind: resource_type,
            name: resource_name.clone(),
            configs: resource.configs.into_iter().map(|c| (c.name, c.config_operation, c.value)).collect(),
            replaces: false,
            validate_only: request.validate_only,
            is_repeated,
        };
        async move {
            let (error_code, error_message) = outcome(&alter(service, asked, alteration).await);
            Changed { error_code, error_message, resource_type, resource_name }
        }
    });
    IncrementalAlterConfigsResponse { responses: responses.await, ..Default::default() }
}

/// Replaces all configs of each resource.
pub(crate) async fn alter_configs(
    service: &Service,
    asked: &Asked,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = distinct(request.resources, |r| (r.resource_type, r.resource_name.clone()));
    let responses = each(resources, |(resource, is_repeated)| {
        let (resource_type, resource_name) = (resource.resource_type, resource.resource_name);
        let alteration = Alteration {
            kind: resource_type,
            name: resource_name.clone(),
            configs: resource.configs.into_iter().map(|config| (config.name, SET, config.value)).collect(),
            replaces: true,
            validate_only: request.validate_only,
            is_repeated,
        };
        async move {
            let (error_code, error_message) = outcome(&alter(service, asked, alteration).await);
            Altered { error_code, error_message, resource_type, resource_name }
        }
    });
    AlterConfigsResponse { responses: responses.await, ..Default::default() }
}

/// Lists the resources that have configs. Version 0 asks only for client metrics resources, and Seawall has none.
pub(crate) async fn list_config_resources(
    service: &Service,
    asked: &Asked,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let failed = |error: KafkaError| ListConfigResourcesResponse { error_code: error.code(), ..Default::default() };
    let wanted = &request.resource_types;
    let image = match service.context.cluster_image(&asked.caller) {
        Ok(_) if asked.version == 0 => return ListConfigResourcesResponse::default(),
        Ok(image) => image,
        Err(error) => return failed(crate::error::code(&error)),
    };
    if wanted.iter().any(|kind| ![TOPIC, BROKER, GROUP].contains(kind) && !OTHERS.contains(kind)) {
        return failed(KafkaError::UnsupportedVersion);
    }
    let is_wanted = |kind: i8| wanted.is_empty() || wanted.contains(&kind);
    let listed = |resource_type: i8, resource_name: String| Listed { resource_name, resource_type };
    let topics = image.topics.iter().filter(|topic| is_wanted(TOPIC) && topic.is_live());
    let brokers = image.brokers.iter().filter(|broker| is_wanted(BROKER) && !broker.is_fenced());
    let topics = topics.map(|topic| listed(TOPIC, topic.name.clone()));
    let groups = image.group_configs.groups().filter(|_| is_wanted(GROUP)).map(|group| listed(GROUP, group.to_owned()));
    let config_resources =
        topics.chain(brokers.map(|broker| listed(BROKER, broker.id.to_string()))).chain(groups).collect();
    ListConfigResourcesResponse { config_resources, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::image;

    /// The code for a request about one resource, or what it changes.
    fn altered(kind: i8, name: &str, configs: &[(&str, i8, Option<&str>)]) -> Result<String, ErrorCode> {
        let mut image = image();
        image.cluster.metadata_version = Feature::KafkaConfigs.since();
        let config = |(name, operation, value): &(&str, i8, Option<&str>)| {
            ((*name).to_owned(), *operation, value.map(str::to_owned))
        };
        let alteration = Alteration {
            kind,
            name: name.to_owned(),
            configs: configs.iter().map(config).collect(),
            replaces: false,
            validate_only: false,
            is_repeated: false,
        };
        let changes = alteration.translate(&Caller::own(), &image);
        changes.map(|(_, changes)| changes.into_keys().collect()).map_err(|error| error.code)
    }

    #[test]
    fn what_holds_for_all_brokers_cannot_be_set_for_one() {
        let retention = [("log.retention.ms", SET, Some("5000"))];
        assert_eq!(altered(BROKER, "", &retention), Ok("retention.ms".to_owned()));
        assert_eq!(altered(BROKER, "1", &retention), Err(ErrorCode::InvalidConfig));
        assert_eq!(altered(BROKER, "1", &[("log.retention.ms", DELETE, None)]), Ok(String::new()));
        let lag = [("replica.lag.time.max.ms", SET, Some("900"))];
        assert_eq!(altered(BROKER, "1", &lag), Ok("replica.lag.max.ms".to_owned()));
        let rate = "leader.replication.throttled.rate";
        assert_eq!(altered(BROKER, "1", &[(rate, SET, Some("1000"))]), Ok(rate.to_owned()));
    }

    #[test]
    fn resources_and_operations_that_do_not_exist_are_refused() {
        for (kind, name, code) in [
            (TOPIC, "missing", ErrorCode::UnknownTopic),
            (TOPIC, "a b", ErrorCode::InvalidName),
            (BROKER, "9", ErrorCode::InvalidRequest),
            (BROKER, "one", ErrorCode::InvalidRequest),
            (OTHERS[0], "1", ErrorCode::InvalidRequest),
            (GROUP, "", ErrorCode::InvalidRequest),
        ] {
            assert_eq!(altered(kind, name, &[]), Err(code), "{kind} {name}");
        }
        let twice = [("num.partitions", SET, Some("1")), ("num.partitions", DELETE, None)];
        assert_eq!(altered(BROKER, "", &twice), Err(ErrorCode::InvalidRequest));
        assert_eq!(altered(BROKER, "", &[("num.partitions", SET, None)]), Err(ErrorCode::InvalidRequest));
        assert_eq!(altered(BROKER, "", &[("num.partitions", 4, Some("1"))]), Err(ErrorCode::InvalidRequest));
        assert_eq!(altered(BROKER, "", &[("no.such.config", SET, Some("1"))]), Err(ErrorCode::InvalidConfig));
        assert_eq!(altered(BROKER, "", &[("no.such.config", DELETE, None)]), Ok(String::new()));
    }

    #[test]
    fn a_group_shows_its_timeouts_even_before_it_exists() {
        let wanted =
            DescribeConfigsResource { resource_type: GROUP, resource_name: "g".to_owned(), configuration_keys: None };
        let configs = describe(&Caller::own(), &image(), &wanted).expect("groups need not exist");
        let shown: Vec<_> = configs.iter().map(|c| (c.name.as_str(), c.value.as_deref(), c.config_source)).collect();
        let heartbeat = ("consumer.heartbeat.interval.ms", Some("5000"), Source::Default as i8);
        assert_eq!(shown[..2], [("consumer.session.timeout.ms", Some("45000"), Source::Default as i8), heartbeat]);
        assert_eq!(altered(GROUP, "g", &[(heartbeat.0, SET, Some("6000"))]), Ok(heartbeat.0.to_owned()));
        assert_eq!(altered(GROUP, "g", &[("retention.ms", SET, Some("1"))]), Err(ErrorCode::InvalidConfig));
    }

    #[test]
    fn a_broker_shows_what_tools_look_for() {
        let describe = |name: &str, keys: Option<Vec<String>>| {
            let (resource_type, resource_name) = (BROKER, name.to_owned());
            let wanted = DescribeConfigsResource { resource_type, resource_name, configuration_keys: keys };
            describe(&Caller::own(), &image(), &wanted).expect("it exists")
        };
        let all = describe("1", None);
        for name in
            ["advertised.listeners", "auto.create.topics.enable", "log.retention.ms", "node.id", "num.partitions"]
        {
            assert!(all.iter().any(|config| config.name == name && config.value.is_some()), "{name}");
        }
        let some = describe("1", Some(vec!["node.id".to_owned(), "missing".to_owned()]));
        assert_eq!((some.len(), some[0].value.as_deref()), (1, Some("1")));
        assert!(describe("", None).is_empty(), "nothing is set for all brokers");
    }

    #[test]
    fn only_an_edit_of_the_cleanup_policy_depends_on_the_present_one() {
        for (operation, expected) in [(APPEND, Some("delete")), (SUBTRACT, Some("delete")), (SET, None)] {
            let alteration = Alteration {
                kind: TOPIC,
                name: "t10".to_owned(),
                configs: vec![(CLEANUP_POLICY.to_owned(), operation, Some("compact".to_owned()))],
                replaces: false,
                validate_only: false,
                is_repeated: false,
            };
            assert_eq!(alteration.edited_policy(&Caller::own(), &image()).as_deref(), expected);
        }
    }
}
