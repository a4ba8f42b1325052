//! `seawall backup keygen`: makes a key file, or adds a key to one. It never replaces a key, since a backup is lost with its key.

use archive::Keys;
use clap::Args;
use client::cli::{Exit, Failure, Output};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::json;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const HELP: &str = "\
Give every broker the same file, as store.NAME.key.file. The last key in it encrypts, and the earlier ones are needed for what they have
encrypted. Keep a copy outside the cluster and outside the store: without it, no backup can be read.";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Arguments {
    /// The key file
    file: PathBuf,
    /// Add a key to an existing file
    #[arg(long)]
    add: bool,
}

pub(super) fn run(Arguments { file, add }: &Arguments, out: Output) -> Result<Exit, Failure> {
    let mut random = [0; 32];
    SystemRandom::new().fill(&mut random).map_err(|_| Failure::new(Exit::Other, "the system gives no random bytes"))?;
    let count = write_key(file, *add, random)?;
    let text =
        || format!("{} has a new key; keep a copy of the file outside the cluster and the store", file.display());
    out.print(&json!({ "file": file.display().to_string(), "keys": count }), text)?;
    Ok(Exit::Ok)
}

/// Returns how many keys the file has then.
fn write_key(path: &Path, add: bool, random: [u8; 32]) -> Result<usize, Failure> {
    let unusable = |error: io::Error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::new(Exit::Refused, format!("{} exists already", path.display()))
            .advise("--add adds a new key to it, and keeps the old ones"),
        _ => Failure::new(Exit::Other, format!("{}: {error}", path.display())),
    };
    let (mut front, mut count) = ("", 1);
    if add {
        let before = std::fs::read_to_string(path).map_err(unusable)?;
        let keys =
            Keys::parse(&before).map_err(|error| Failure::new(Exit::Usage, format!("{}: {error}", path.display())))?;
        (front, count) = (if before.ends_with('\n') { "" } else { "\n" }, keys.ids().len() + 1);
    }
    let write = || {
        let mut file = OpenOptions::new().append(true).create_new(!add).mode(0o600).open(path)?;
        file.write_all(format!("{front}{}\n", Keys::new_line(random)).as_bytes())?;
        file.sync_all()?;
        File::open(std::path::absolute(path)?.parent().unwrap_or(path))?.sync_all()
    };
    write().map_err(unusable)?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_key_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup.key");
        let ids = || Keys::parse(&std::fs::read_to_string(&path).unwrap()).unwrap().ids();
        assert!(write_key(&path, true, [1; 32]).is_err(), "a mistyped name must not give a file without the old keys");
        assert_eq!(write_key(&path, false, [1; 32]).unwrap(), 1);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let first = ids();
        assert_eq!(write_key(&path, false, [2; 32]).unwrap_err().exit, Exit::Refused);
        assert_eq!(ids(), first);
        std::fs::write(&path, Keys::new_line([1; 32])).unwrap();
        assert_eq!(write_key(&path, true, [2; 32]).unwrap(), 2);
        assert!(ids().len() == 2 && ids().contains(&first[0]));
    }
}
