//! Plans a restore from a backup, and carries it out.
