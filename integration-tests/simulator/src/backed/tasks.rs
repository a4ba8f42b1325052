//! Runs futures in simulated time. A task touches nothing by itself: through its [`Port`] it leaves actions, which the run carries out.
//!
//! Invariants: tasks are polled in the order in which they were woken. A broker's task stands still while its process is frozen, and
//! ends with it.

use super::cluster::Backed;
use crate::clock::Clock;
use crate::process::Process;
use crate::random::Random;
use crate::told::Who;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::ids::Millis;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use tokio::sync::oneshot;

pub(super) type Action = Box<dyn FnOnce(&mut Backed) + Send>;

/// What tasks and the run share.
struct Inbox {
    actions: VecDeque<Action>,
    woken: VecDeque<u64>,
    now: Millis,
    rng: Random,
}

struct TaskWaker(Arc<Mutex<Inbox>>, u64);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.0.lock().woken.push_back(self.1);
    }
}

struct Task {
    owner: Option<Who>,
    future: BoxFuture<'static, ()>,
    waker: Waker,
}

pub(super) struct Tasks {
    inbox: Arc<Mutex<Inbox>>,
    tasks: BTreeMap<u64, Task>,
    last: u64,
}

impl Tasks {
    pub(super) fn new(rng: Random) -> Self {
        let inbox = Inbox { actions: VecDeque::new(), woken: VecDeque::new(), now: 0, rng };
        Self { inbox: Arc::new(Mutex::new(inbox)), tasks: BTreeMap::new(), last: 0 }
    }

    /// The port of a broker's process, or of whoever is outside of the cluster.
    pub(super) fn port(&self, process: Option<&Process>) -> Port {
        let clock = process.map_or(Clock::new(1_000, 0), |process| process.setup.clock);
        Port { inbox: self.inbox.clone(), who: process.map(Process::who), clock }
    }

    /// Returns the task's number.
    pub(super) fn spawn(&mut self, port: &Port, future: impl Future<Output = ()> + Send + 'static) -> u64 {
        self.last += 1;
        let waker = Waker::from(Arc::new(TaskWaker(self.inbox.clone(), self.last)));
        waker.wake_by_ref();
        self.tasks.insert(self.last, Task { owner: port.who, future: future.boxed(), waker });
        self.last
    }

    pub(super) fn end(&mut self, number: u64) {
        self.tasks.remove(&number);
    }

    pub(super) fn reseed(&self, rng: Random) {
        self.inbox.lock().rng = rng;
    }

    /// Ends the tasks of a process.
    pub(super) fn end_all_of(&mut self, who: Who) {
        self.tasks.retain(|_, task| task.owner != Some(who));
    }
}

impl Backed {
    /// Polls tasks and carries out their actions until all of them wait.
    pub(super) fn run_tasks(&mut self) {
        loop {
            let mut inbox = self.tasks.inbox.lock();
            inbox.now = self.world.now;
            if let Some(action) = inbox.actions.pop_front() {
                drop(inbox);
                action(self);
            } else if let Some(number) = inbox.woken.pop_front() {
                drop(inbox);
                self.poll_task(number);
            } else {
                return;
            }
        }
    }

    fn poll_task(&mut self, number: u64) {
        let Some(mut task) = self.tasks.tasks.remove(&number) else { return };
        if task.owner.is_some_and(|who| self.process(who).is_none()) {
            return;
        }
        let frozen_ms = task.owner.map_or(0, |who| self.frozen_ms(who.id));
        if frozen_ms > 0 {
            let waker = task.waker.clone();
            self.after(frozen_ms, move |_| waker.wake());
        } else if task.future.poll_unpin(&mut Context::from_waker(&task.waker)).is_ready() {
            return;
        }
        self.tasks.tasks.insert(number, task);
    }
}

/// How a task reaches the run.
#[derive(Clone)]
pub(super) struct Port {
    inbox: Arc<Mutex<Inbox>>,
    pub(super) who: Option<Who>,
    clock: Clock,
}

impl std::fmt::Debug for Port {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "the port of {:?}", self.who)
    }
}

impl Port {
    /// Leaves an action that answers whenever it likes. None: it has dropped the question.
    pub(super) fn ask<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut Backed, oneshot::Sender<T>) + Send + 'static,
    ) -> BoxFuture<'static, Option<T>> {
        let (reply, answer) = oneshot::channel();
        self.inbox.lock().actions.push_back(Box::new(move |run: &mut Backed| action(run, reply)));
        answer.map(Result::ok).boxed()
    }

    /// Leaves an action, which is carried out at the same simulated moment.
    pub(super) fn with<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut Backed) -> T + Send + 'static,
    ) -> BoxFuture<'static, T> {
        or_never(self.ask(move |run, reply| drop(reply.send(action(run)))))
    }

    /// Works on the port's own process, at the world's time.
    pub(super) fn here<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut Process, Millis) -> T + Send + 'static,
    ) -> BoxFuture<'static, T> {
        let who = self.who.expect("only the tasks of a broker have a process");
        or_never(self.ask(move |run, reply| {
            let (now, node) = (run.world.now, run.world.nodes.get_mut(&who.id));
            if let Some(process) = node.and_then(|node| node.process.as_mut()).filter(|process| process.who() == who) {
                reply.send(action(process, now)).ok();
            }
        }))
    }

    /// Ends after this much simulated time, by the port's clock.
    pub(super) fn timer(&self, ms: Millis) -> BoxFuture<'static, ()> {
        let ms = self.clock.when(self.clock.shows(0) + ms);
        or_never(self.ask(move |run, reply| run.after(ms, move |_| _ = reply.send(()))))
    }

    pub(super) fn between(&self, low: u64, high: u64) -> u64 {
        self.inbox.lock().rng.between(low, high)
    }

    pub(super) fn chance(&self, percent: u64) -> bool {
        self.inbox.lock().rng.chance(percent)
    }

    /// A timer of a random length.
    pub(super) fn rest(&self, low: Millis, high: Millis) -> BoxFuture<'static, ()> {
        self.timer(self.between(low, high))
    }
}

/// A question is dropped only if its task is about to be.
fn or_never<T: Send + 'static>(answer: BoxFuture<'static, Option<T>>) -> BoxFuture<'static, T> {
    Box::pin(async move {
        match answer.await {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    })
}

impl archive::Host for Port {
    fn random(&self) -> [u8; 16] {
        crate::world::uuid(&mut self.inbox.lock().rng).into_bytes()
    }

    fn now_ms(&self) -> u64 {
        self.clock.shows(self.inbox.lock().now)
    }

    fn pause(&self, ms: u64) -> BoxFuture<'static, ()> {
        self.timer(ms)
    }
}
