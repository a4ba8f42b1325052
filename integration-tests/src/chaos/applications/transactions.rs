//! Clients of transactions: producers, a pipeline that writes one record for each record of the input topic, and an
//! auditor that reads what both have committed.
//!
//! Producers and the pipeline each have two workers with a transactional id of their own. Sometimes a worker starts with
//! the id of the other one, which is then fenced while it is still running.

use super::worker::Incarnation;
use super::{
    Applications, Feature, OUTPUT, OUTPUT_PARTITIONS, PIPELINE, POLL_TIMEOUT, RECORDS_MAX, REQUEST_TIMEOUT_MS,
};
use crate::chaos::history::NOT_WRITTEN;
use crate::chaos::stamp::Stamp;
use crate::checker::event::{Answer, KeyId, NO_ANSWER, Op};
use client::{Consumer, Producer, ProducerConfig, ProducerRecord, Start, Transaction, TransactionError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How many transactions are aborted on purpose, in percent.
const ABORT_PERCENT: u64 = 20;

/// How many incarnations take the transactional id of the other worker, in percent.
const TAKE_OVER_PERCENT: u64 = 25;

/// The lowest bits of a stamp's count number the records of an incarnation, and the bits above them the incarnations.
const RECORD_BITS: u32 = 24;

/// The timeouts are shorter than many faults, so that transactions expire and commits end with an unknown outcome.
const PRODUCER_OPTIONS: [(&str, &str); 5] = [
    ("request.timeout.ms", REQUEST_TIMEOUT_MS),
    ("delivery.timeout.ms", "2500"),
    ("max.block.ms", "2000"),
    ("transaction.timeout.ms", "3000"),
    ("linger.ms", "5"),
];

/// Runs and records the transactions of one incarnation.
struct Session<'a> {
    applications: &'a Applications,
    me: &'a mut Incarnation,
    feature: Feature,
    id: String,
    /// How many records it has written, and how many of them in the current transaction.
    written: u64,
    in_transaction: usize,
}

pub(super) async fn producer(applications: &Applications, me: &mut Incarnation) -> Result<(), String> {
    Session::new(applications, me, Feature::Transactions).run(None).await
}

pub(super) async fn pipeline(applications: &Applications, me: &mut Incarnation) -> Result<(), String> {
    let Some(mut consumer) = me.join(applications, PIPELINE).await? else { return Ok(()) };
    Session::new(applications, me, Feature::Pipeline).run(Some(&mut consumer)).await?;
    consumer.close().await.map_err(|error| error.to_string())
}

/// Reads the committed records of the output topic from its start.
pub(super) async fn auditor(applications: &Applications, me: &mut Incarnation) -> Result<(), String> {
    let mut consumer = applications.consumer("read_committed");
    if let Err(error) = consumer.assign(OUTPUT, None, Start::Earliest).await {
        // No broker was reachable, or none that knows the topic yet. The next incarnation tries again.
        me.log(applications, error);
        return Ok(());
    }
    while me.goes_on(applications) {
        applications.poll(me.process, Op::ReadCommitted, &mut consumer).await?;
    }
    Ok(())
}

impl<'a> Session<'a> {
    fn new(applications: &'a Applications, me: &'a mut Incarnation, feature: Feature) -> Self {
        let takes_over = me.random.chance(TAKE_OVER_PERCENT) && !applications.have_faults_ended();
        let number = if takes_over { me.number % 2 + 1 } else { me.number };
        Self { applications, me, feature, id: format!("{feature:?}-{number}"), written: 0, in_transaction: 0 }
    }

    /// Runs one transaction after the other, until the client should shut down or is fenced.
    async fn run(mut self, mut input: Option<&mut Consumer>) -> Result<(), String> {
        let config = ProducerConfig::new(&self.applications.setup.bootstrap)
            .and_then(|config| PRODUCER_OPTIONS.iter().try_fold(config, |config, (key, value)| config.set(key, value)))
            .and_then(|config| config.set("transactional.id", &self.id));
        let mut producer = Producer::new(config.expect("the options are valid"));
        while self.me.goes_on(self.applications) {
            match self.transact(&mut producer, input.as_deref_mut()).await? {
                Ok(()) => {}
                Err(error) if error.is_retriable() => self.me.log(self.applications, error),
                Err(fenced @ TransactionError::Fenced(_)) => {
                    self.me.log(self.applications, fenced);
                    break;
                }
                Err(error) => return Err(error.to_string()),
            }
            self.me.pause_ms(50, 400).await;
        }
        Ok(())
    }

    /// Runs one transaction. The outer error is one of the pipeline's consumer, which fails the test.
    async fn transact(
        &mut self,
        producer: &mut Producer,
        input: Option<&mut Consumer>,
    ) -> Result<Result<(), TransactionError>, String> {
        let (recorder, process) = (&self.applications.setup.recorder, self.me.process);
        let number = recorder.invoke(process, Op::Begin { id: self.id.clone() });
        let begun = match input {
            Some(consumer) => producer.transaction_from(consumer).await,
            None => producer.transaction().await,
        };
        let mut transaction = match begun {
            Ok(transaction) => transaction,
            Err(error) => {
                recorder.info(process, number, NO_ANSWER);
                return Ok(Err(error));
            }
        };
        recorder.ok(process, number, Answer::Done);
        self.in_transaction = 0;
        let mut is_complete = true;
        if self.feature == Feature::Pipeline {
            is_complete = self.copy(&mut transaction, number).await?;
        } else {
            for _ in 0..self.me.random.between(1, 5) {
                self.write(&transaction, number, None).await;
            }
        }
        // Meanwhile the records are stored, so that consumers could get them too early.
        self.me.pause_ms(0, 200).await;
        let commit = is_complete && !self.me.random.chance(ABORT_PERCENT);
        Ok(self.end(transaction, number, commit).await)
    }

    /// Writes a record for each input record that is there or arrives soon. False if one could not be written.
    async fn copy(&mut self, transaction: &mut Transaction<'_>, number: u64) -> Result<bool, String> {
        let mut until = Instant::now() + POLL_TIMEOUT;
        while self.in_transaction < RECORDS_MAX
            && let Ok(received) = timeout_at(until, transaction.recv()).await
        {
            let input = self.applications.delivered(received)?;
            if !self.write(transaction, number, Some((input.key, input.offset))).await {
                return Ok(false);
            }
            until = until.min(Instant::now() + Duration::from_millis(10));
        }
        Ok(true)
    }

    /// Adds a new stamp to the transaction. False if the producer does not accept it.
    async fn write(&mut self, transaction: &Transaction<'_>, number: u64, input: Option<(KeyId, u64)>) -> bool {
        let (recorder, process) = (&self.applications.setup.recorder, self.me.process);
        let stamp = Stamp { writer: process.0, seq: (u64::from(process.1) << RECORD_BITS) + self.written };
        self.written += 1;
        let partition = self.me.random.below(OUTPUT_PARTITIONS.into()) as u32;
        let key = self.applications.keys[OUTPUT][partition as usize];
        let of = recorder.invoke(process, Op::Write { transaction: number, key, value: stamp.value(), input });
        let sent = transaction.send(ProducerRecord::new(OUTPUT, stamp.to_string()).partition(partition)).await;
        if sent.is_ok() {
            recorder.ok(process, of, Answer::Done);
            self.in_transaction += 1;
        } else {
            recorder.fail(process, of, NOT_WRITTEN);
        }
        sent.is_ok()
    }

    async fn end(&self, transaction: Transaction<'_>, number: u64, commit: bool) -> Result<(), TransactionError> {
        let (recorder, process) = (&self.applications.setup.recorder, self.me.process);
        let of = recorder.invoke(process, Op::End { transaction: number, commit });
        let outcome = if commit { transaction.commit().await } else { transaction.abort().await };
        match &outcome {
            Ok(()) => recorder.ok(process, of, Answer::Done),
            // Both errors promise that nothing of the transaction counts.
            Err(TransactionError::Aborted(_) | TransactionError::Fenced(_)) if commit => {
                recorder.fail(process, of, NOT_WRITTEN);
            }
            Err(_) => recorder.info(process, of, NO_ANSWER),
        }
        if commit && outcome.is_ok() && self.in_transaction > 0 {
            self.applications.made_progress(self.feature);
        }
        outcome
    }
}
