//! Object stores and directories that hold backups, and their configuration.
