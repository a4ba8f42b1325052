//! Copies the records of mirror partitions from another cluster.
