//! A broker's connections to other clusters, Seawall or Apache Kafka.
