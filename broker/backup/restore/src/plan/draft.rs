//! A plan while it is being made.

use archive::Host;
use protocol::error::ApiError;
use protocol::metadata::configs::deferred;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::commands::AdminCommand;

use super::fitting::{Brokers, Values};
use super::report::Report;
use crate::cluster::{Asker, Cluster, send_command};

pub(super) const UNTIL_BROKERS_JOIN: &str = " until more brokers join";

pub(super) struct Draft<'a> {
    pub(super) cluster: &'a dyn Cluster,
    pub(super) host: &'a dyn Host,
    pub(super) image: &'a MetadataImage,
    pub(super) asker: &'a Asker,
    pub(super) is_whole: bool,
    pub(super) brokers: Brokers<'a>,
    /// The cluster's settings once the stages so far are carried out.
    pub(super) settings: Values,
    pub(super) stages: Vec<Vec<AdminCommand>>,
    pub(super) report: Report,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        cluster: &'a dyn Cluster,
        host: &'a dyn Host,
        image: &'a MetadataImage,
        asker: &'a Asker,
        is_whole: bool,
    ) -> Self {
        let (brokers, settings) = (Brokers::of(image), super::fitting::set_on(image, ConfigResource::Cluster));
        Self { cluster, host, image, asker, is_whole, brokers, settings, stages: Vec::new(), report: Report::default() }
    }

    /// Has the controller judge a command that has `validate_only`.
    pub(super) async fn try_out(&self, command: AdminCommand) -> Result<(), ApiError> {
        send_command(self.cluster, self.host, command).await
    }

    /// Adds a value to the list among `configs` that has the key `list`, if the controller can apply it later. Returns what a warning
    /// says about that. What an earlier restore has deferred stays.
    pub(super) fn defer(&self, configs: &mut Values, list: &str, key: &str, value: &str) -> &'static str {
        if !self.image.cluster.allows(Feature::DeferredSettings) || !deferred::is_item(key, value) {
            return "";
        }
        let mut values = deferred::parse(configs.get(list).map_or("", String::as_str));
        values.entry(key).or_insert(value);
        let text = deferred::text(&values);
        configs.insert(list.to_owned(), text);
        UNTIL_BROKERS_JOIN
    }

    pub(super) fn add_stage(&mut self, commands: Vec<AdminCommand>) {
        if !commands.is_empty() {
            self.stages.push(commands);
        }
    }
}
