//! Consistent cuts through partitions and groups, as a pure state machine.
