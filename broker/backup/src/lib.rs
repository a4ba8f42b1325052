//! A broker's part in backup and restore.
