//! The client library: [`Producer`], [`Consumer`] and [`Admin`]. With the feature `cli` also the commands of `seawall`.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use client::{Producer, ProducerConfig, ProducerRecord};
//! let producer = Producer::new(ProducerConfig::new("127.0.0.1:19190")?.set("linger.ms", "2")?);
//! let delivery = producer.send(ProducerRecord::new("orders", "hello").key("k1")).await?;
//! let written = delivery.await?;
//! println!("{}/{} at {:?}", written.topic, written.partition, written.offset);
//! # Ok(()) }
//! ```
//!
//! A transaction writes all of its records or none. With a consumer as its input, each record has its effect once, whatever fails:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord};
//! let config = ConsumerConfig::new("127.0.0.1:19190")?.set("isolation.level", "read_committed")?;
//! let mut consumer = Consumer::new(config.set("enable.auto.commit", "false")?);
//! consumer.subscribe("orders", "billing").await?;
//! let mut producer = Producer::new(ProducerConfig::new("127.0.0.1:19190")?.set("transactional.id", "billing-1")?);
//! loop {
//!     let mut transaction = producer.transaction_from(&mut consumer).await?;
//!     let order = transaction.recv().await?;
//!     transaction.send(ProducerRecord::new("invoices", order.value.unwrap_or_default())).await?;
//!     match transaction.commit().await {
//!         // The same orders come again, unless they have their invoices.
//!         Err(error) if error.is_retriable() => eprintln!("{error}"),
//!         outcome => outcome?,
//!     }
//! }
//! # }
//! ```
//!
//! This crate only re-exports. The library is implemented in `client/core`, and the command line in `client/cli`.

#[cfg(feature = "cli")]
#[doc(inline)]
pub use client_cli as cli;
#[doc(inline)]
pub use client_core::{
    Acks, Admin, ClientConfig, Compression, ConfigError, Consumer, ConsumerConfig, ConsumerRecord, Delivery,
    DeliveryFailure, Effect, Error, NewTopic, OffsetReset, Offsets, Producer, ProducerConfig, ProducerRecord,
    RecordHeader, SendError, Skipped, Start, Topics, Transaction, TransactionError, Written, admin, config, consumer,
    limits, producer, retry, routing,
};
