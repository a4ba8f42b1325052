//! Commands of one kind on their way to the controller.
//!
//! A lane is idle only once the image shows what its commands did, so the next ones are never decided on an older image. A
//! command whose outcome is unknown may still be carried out later, but only while the link is at the step that it names.

use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::{ChangeLinkRequest, ChangeLinkResponse, change_link_request::Change};
use std::collections::{BTreeSet, VecDeque};

use crate::context::{Cx, Trouble, command};
use crate::effects::{JobId, Now};
use crate::limits::{COMMANDS_MAX, RETRY_MS, ROUND_MS, UNNEEDED_AFTER_MS};

#[derive(Debug, Default)]
pub(crate) struct Lane {
    backlog: VecDeque<ChangeLinkRequest>,
    running: BTreeSet<JobId>,
    /// The image that shows all commands that have succeeded.
    batch_no: u64,
    retry_at: Millis,
    /// Why one of the latest commands has failed.
    pub(crate) error: Option<ApiError>,
    pub(crate) trouble: Trouble,
}

impl Lane {
    pub(crate) fn is_idle(&self, image: &MetadataImage) -> bool {
        self.backlog.is_empty() && self.running.is_empty() && image.batch_no.0 >= self.batch_no
    }

    /// Whether it is idle, and has paused after a failure.
    pub(crate) fn is_ready(&self, cx: &Cx) -> bool {
        self.is_idle(cx.image) && (self.error.is_none() || cx.is_due(self.retry_at))
    }

    /// Gives commands, in no particular order. An empty list says that nothing is left to do.
    pub(crate) fn submit(&mut self, cx: &mut Cx, changes: Vec<Change>) {
        if changes.is_empty() {
            self.trouble.clear();
        }
        let commands = changes.into_iter().map(|change| command(cx.link, change)).collect();
        self.submit_commands(cx, commands);
    }

    pub(crate) fn submit_commands(&mut self, cx: &mut Cx, commands: Vec<ChangeLinkRequest>) {
        self.error = None;
        self.backlog.extend(commands);
        self.pump(cx);
    }

    pub(crate) fn pump(&mut self, cx: &mut Cx) {
        while self.running.len() < COMMANDS_MAX
            && let Some(request) = self.backlog.pop_front()
        {
            if request.step == cx.link.step {
                self.running.insert(cx.out.command(cx.link.id, request));
            }
        }
        // A command may have taken effect although its answer was lost, or belong to a state that the link has left.
        if self.trouble.latest().is_some() && self.running.is_empty() && cx.is_due(self.retry_at + UNNEEDED_AFTER_MS) {
            self.trouble.clear();
        }
    }

    pub(crate) fn set_timers(&self, cx: &mut Cx) {
        if self.error.is_some() {
            cx.wake_at(self.retry_at);
        }
        if self.trouble.latest().is_some() {
            cx.wake_at(self.retry_at + UNNEEDED_AFTER_MS);
        }
    }

    /// Takes the result of a command, if it is one of this lane.
    pub(crate) fn done(&mut self, job: JobId, result: &Result<ChangeLinkResponse, ApiError>, now: Now) {
        if !self.running.remove(&job) {
            return;
        }
        match result {
            Ok(response) => self.batch_no = self.batch_no.max(response.batch_no),
            Err(error) => {
                self.trouble.note(now, error.message.clone());
                self.retry_at = now.mono + if self.trouble.lasting(now).is_some() { ROUND_MS } else { RETRY_MS };
                self.error = Some(error.clone());
            }
        }
        if self.error.is_none() && self.running.is_empty() && self.backlog.is_empty() {
            self.trouble.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::error::ErrorCode;
    use protocol::metadata::links::Link;
    use protocol::rpc::pb::admin::v1::RewindPartitions;

    use super::*;
    use crate::context::Out;
    use crate::store::Store;

    #[test]
    fn a_failure_is_forgotten_when_its_command_is_not_given_again() {
        let (image, link, mut out) = (MetadataImage::default(), Link::default(), Out::new(0));
        let mut store = Store::default();
        let mut cx = Cx::new(&image, &link, &mut out, &mut store);
        let mut lane = Lane::default();
        lane.submit(&mut cx, vec![Change::Rewind(RewindPartitions::default())]);
        let job = *lane.running.first().expect("it was given");
        lane.done(job, &Err(ApiError::new(ErrorCode::Timeout, "no answer")), cx.now);
        cx.now.mono = RETRY_MS;
        lane.pump(&mut cx);
        lane.set_timers(&mut cx);
        assert_eq!(lane.trouble.latest(), Some("no answer"));
        cx.now.mono = cx.wake.expect("it wants another step");
        lane.pump(&mut cx);
        assert_eq!(lane.trouble.latest(), None);
    }
}
