//! One file of the simulated disk: its bytes as the process sees them, and as a crash would leave them.
//!
//! A crash keeps any set of the sectors that were written but not synced, whatever their order. A write that extends the
//! file may leave its new length without its bytes, as zeros. A change of length survives whole or not at all.

use std::sync::Arc;

/// The smallest unit that disks write as a whole. By default a crash keeps or loses written bytes in this unit.
pub const SECTOR_BYTES: u64 = 512;

/// The larger unit that many disks write as a whole.
pub const LARGE_SECTOR_BYTES: u64 = 4096;

/// An unsynced change.
#[derive(Debug, Clone)]
pub(super) enum FileOp {
    Write(u64, Vec<u8>),
    SetLen(u64),
    Extend(u64),
}

#[derive(Debug, Clone)]
pub(super) struct Inode {
    /// The bytes as the process sees them.
    seen: Arc<Vec<u8>>,
    /// The bytes that a crash leaves if it keeps nothing unsynced.
    durable: Arc<Vec<u8>>,
    pending: Vec<FileOp>,
    /// The bytes just before the first damage, with all changes since. None if the file was never damaged.
    undamaged: Option<Arc<Vec<u8>>>,
    /// It has a name, so its blocks are counted as used.
    pub(super) named: bool,
}

impl Default for Inode {
    fn default() -> Self {
        Inode::of(Vec::new())
    }
}

fn apply(data: &mut Vec<u8>, op: &FileOp) {
    match op {
        FileOp::Write(position, bytes) => write(data, *position, bytes),
        FileOp::SetLen(len) => data.resize(*len as usize, 0),
        FileOp::Extend(len) => data.resize((*len as usize).max(data.len()), 0),
    }
}

fn write(data: &mut Vec<u8>, position: u64, bytes: &[u8]) {
    let (start, end) = (position as usize, position as usize + bytes.len());
    if data.len() < end {
        data.resize(end, 0);
    }
    data[start..end].copy_from_slice(bytes);
}

/// Copies between two parts of a file, which begin at these positions, as far as they overlap.
fn copy_overlap(out: &mut [u8], out_at: usize, bytes: &[u8], bytes_at: usize) {
    let (start, end) = (out_at.max(bytes_at), (out_at + out.len()).min(bytes_at + bytes.len()));
    if start < end {
        out[start - out_at..end - out_at].copy_from_slice(&bytes[start - bytes_at..end - bytes_at]);
    }
}

impl Inode {
    /// A durable file of these bytes.
    pub(super) fn of(bytes: Vec<u8>) -> Inode {
        let seen = Arc::new(bytes);
        Inode { durable: seen.clone(), seen, pending: Vec::new(), undamaged: None, named: true }
    }

    pub(super) fn seen(&self) -> &[u8] {
        &self.seen
    }

    pub(super) fn durable(&self) -> &[u8] {
        &self.durable
    }

    pub(super) fn undamaged(&self) -> &[u8] {
        self.undamaged.as_ref().unwrap_or(&self.seen)
    }

    pub(super) fn len(&self) -> u64 {
        self.seen.len() as u64
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn change(&mut self, op: FileOp) {
        apply(Arc::make_mut(&mut self.seen), &op);
        if let Some(undamaged) = &mut self.undamaged {
            apply(Arc::make_mut(undamaged), &op);
        }
        self.pending.push(op);
    }

    pub(super) fn sync(&mut self) {
        self.pending.drain(..).for_each(|op| apply(Arc::make_mut(&mut self.durable), &op));
    }

    /// A failed sync: the unsynced changes stay visible until the machine stops, and are never written.
    pub(super) fn forget_pending(&mut self) {
        self.pending.clear();
    }

    /// Reads without the bytes that a failed sync has left behind. Changes that can still be written count.
    pub(super) fn read_from_disk(&self, from: usize, out: &mut [u8]) {
        out.fill(0);
        copy_overlap(out, from, &self.durable, 0);
        for op in &self.pending {
            match op {
                FileOp::Write(position, bytes) => copy_overlap(out, from, bytes, *position as usize),
                FileOp::SetLen(len) => {
                    let kept = (*len as usize).saturating_sub(from).min(out.len());
                    out[kept..].fill(0);
                }
                FileOp::Extend(_) => {}
            }
        }
    }

    /// A power failure. `keep` is asked about each change as described above; `unit` is the size of a sector.
    pub(super) fn crash(&mut self, unit: u64, keep: &mut dyn FnMut() -> bool) {
        self.pending.drain(..).for_each(|op| crash_op(Arc::make_mut(&mut self.durable), &op, unit, keep));
        self.seen = self.durable.clone();
    }

    /// Replaces what the process sees and what is durable.
    pub(super) fn damage(&mut self, bytes: Vec<u8>) {
        let undamaged = self.undamaged.take().unwrap_or_else(|| self.seen.clone());
        *self = Inode { undamaged: Some(undamaged), ..Inode::of(bytes) };
    }

    /// Flips a bit in what the process sees and in what is durable. Returns false if there is no such byte.
    pub(super) fn flip(&mut self, position: u64, bit: u32) -> bool {
        self.undamaged.get_or_insert_with(|| self.seen.clone());
        let flip = |bytes: &mut Arc<Vec<u8>>| {
            let byte = Arc::make_mut(bytes).get_mut(position as usize);
            byte.map(|byte| *byte ^= 1 << (bit % 8)).is_some()
        };
        flip(&mut self.durable);
        flip(&mut self.seen)
    }
}

fn crash_op(bytes: &mut Vec<u8>, op: &FileOp, unit: u64, keep: &mut dyn FnMut() -> bool) {
    let FileOp::Write(position, written) = op else {
        if keep() {
            apply(bytes, op);
        }
        return;
    };
    let end = position + written.len() as u64;
    if end > bytes.len() as u64 && keep() {
        bytes.resize(end as usize, 0);
    }
    let (mut at, mut rest) = (*position, written.as_slice());
    while !rest.is_empty() {
        let len = (unit - at % unit).min(rest.len() as u64) as usize;
        if keep() {
            write(bytes, at, &rest[..len]);
        }
        at += len as u64;
        rest = &rest[len..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dice(mut seed: u64) -> impl FnMut() -> bool {
        move || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            seed >> 63 == 1
        }
    }

    #[test]
    fn a_sector_is_never_torn_and_a_length_may_come_without_its_bytes() {
        let write = FileOp::Write(100, vec![7; 9000]);
        for unit in [512, 4096] {
            for seed in 0..200 {
                let mut file = Inode::of(vec![1; 3000]);
                file.change(write.clone());
                file.crash(unit, &mut dice(seed));
                for (number, sector) in (0u64..).zip(file.seen().chunks(unit as usize)) {
                    let from = 100u64.saturating_sub(number * unit) as usize;
                    let written = &sector[from.min(sector.len())..];
                    assert_not_torn(written);
                }
            }
        }
        let mut file = Inode::of(Vec::new());
        file.change(write);
        let mut asked = 0;
        file.crash(512, &mut || {
            asked += 1;
            asked == 1
        });
        assert_eq!(file.seen(), &[0; 9100][..]);
    }

    #[test]
    fn the_disk_gets_unsynced_changes_but_not_those_of_a_failed_sync() {
        let mut file = Inode::of(b"aaaaaa".to_vec());
        file.change(FileOp::Write(1, b"xx".to_vec()));
        file.forget_pending();
        for op in [FileOp::SetLen(4), FileOp::Write(5, b"bbb".to_vec())] {
            file.change(op);
        }
        let mut out = [9; 5];
        file.read_from_disk(2, &mut out);
        assert_eq!(&out, b"aa\0bb");
    }

    #[test]
    fn the_undamaged_bytes_follow_changes_but_no_damage() {
        let mut file = Inode::of(b"aaaa".to_vec());
        file.flip(0, 1);
        file.change(FileOp::Write(3, b"bb".to_vec()));
        assert_eq!(file.seen(), b"caabb");
        file.damage(b"xx".to_vec());
        assert_eq!(file.undamaged(), b"aaabb");
        file.change(FileOp::SetLen(4));
        assert_eq!(file.undamaged(), b"aaab");
    }

    /// All bytes are old (ones, nothing, or zeros behind the old end), or all are new.
    fn assert_not_torn(sector: &[u8]) {
        let new = sector.iter().filter(|b| **b == 7).count();
        assert!(new == 0 || new == sector.len(), "{new} of {}", sector.len());
    }
}
