//! A plan while it is being made.

use archive::Host;
use protocol::error::ApiError;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::commands::AdminCommand;

use super::fitting::{Brokers, Values};
use super::report::Report;
use crate::cluster::{Asker, Cluster, send_command};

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

    pub(super) fn add_stage(&mut self, commands: Vec<AdminCommand>) {
        if !commands.is_empty() {
            self.stages.push(commands);
        }
    }
}
