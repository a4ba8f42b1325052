//! Writes a backup: the archivist's decisions, uploads and sealing.
