//! Finds out which process has opened a connection on this machine, from `/proc` (proc(5)). All nodes of a drill have the same address, so
//! this is how its proxy tells them apart. It needs no privileges, because the nodes run as the same user.

use crate::limits::DRILL_SOCKET_LOOKUPS;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// One end of a TCP connection, by the name that it has among the open files of its process.
#[derive(Debug)]
pub(super) struct Socket(PathBuf);

impl Socket {
    /// The end at `local` of the connection to `remote`, both on the loopback address. None if it has been closed.
    pub(super) fn find(local: SocketAddr, remote: SocketAddr) -> Option<Self> {
        let host = u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets());
        let ends = format!("{host:08X}:{:04X} {host:08X}:{:04X}", local.port(), remote.port());
        let look = |_| {
            let lines = BufReader::new(File::open("/proc/net/tcp").ok()?).lines().map_while(Result::ok);
            // The tenth column is the inode, which is 0 for a socket that no process has open.
            let mut inodes = lines
                .filter(|line| line.contains(&ends))
                .filter_map(|line| line.split_whitespace().nth(9)?.parse().ok());
            inodes.find(|inode: &u64| *inode != 0)
        };
        (0..DRILL_SOCKET_LOOKUPS).find_map(look).map(|inode| Self(format!("socket:[{inode}]").into()))
    }

    pub(super) fn is_open_in(&self, pid: i32) -> bool {
        let Ok(files) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
        files.flatten().any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target == self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_connection_is_traced_to_the_process_that_opened_it() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let socket = Socket::find(client.local_addr().unwrap(), client.peer_addr().unwrap()).unwrap();
        assert!(socket.is_open_in(i32::try_from(std::process::id()).unwrap()));
        assert!(!socket.is_open_in(rustix::process::getppid().unwrap().as_raw_nonzero().get()));
    }
}
