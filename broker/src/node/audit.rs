//! The threads of the audit log. They stop last, so that requests that a shutdown cuts short are still logged to the
//! file, and to the topic if another broker leads it.

use tokio_util::sync::CancellationToken;
use transport::channel::Dialer;
use transport::machine::{SpawnError, Worker};

use crate::config::Config;
use broker_grpc::data::DataService;
use broker_membership::handles::Handles;
use broker_requests::admin::Admin;
use broker_requests::audit::{Audit, File, Queue};
use broker_requests::audit_writer::Topic;
use broker_requests::peers::Peers;

/// One thread for each destination.
pub(super) struct AuditThreads {
    threads: Vec<Worker>,
    stop: CancellationToken,
}

/// Begins the audit log that the configuration asks for.
pub(super) fn start(
    config: &Config,
    handles: &Handles,
    data: &DataService,
    dialer: Dialer,
) -> Result<(Audit, AuditThreads), SpawnError> {
    let stop = CancellationToken::new();
    let file = config.audit_log.clone().map(|path| Queue::start(File(path), stop.clone()));
    let topic = config.audit_topic.then(|| {
        let (admin, peers) = (Admin::new(handles), Peers::new(handles.images.clone(), dialer));
        Queue::start(Topic { me: data.me, context: data.context.clone(), admin, peers }, stop.clone())
    });
    let (queues, threads) = file.into_iter().chain(topic).collect::<Result<_, _>>()?;
    Ok((Audit::new(data.me, queues), AuditThreads { threads, stop }))
}

impl AuditThreads {
    /// Waits for the last lines. False if a thread has panicked.
    pub(super) async fn stop(self) -> bool {
        self.stop.cancel();
        let mut joined = true;
        for thread in self.threads {
            joined &= thread.join().await;
        }
        joined
    }
}
