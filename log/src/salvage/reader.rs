//! Finds the intact batches in a segment, wherever it is damaged.
//!
//! A checksum does not cover the offset of a batch, nor its epoch unless the salt does. And a record may contain something that looks like
//! a batch. So a batch has to fit between its neighbours, and the first one after damage has to be continued by the next.

use std::path::Path;
use std::sync::Arc;

use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, Header, Limits, Origin};

use crate::error::LogError;
use crate::limits::{
    PAGE_BYTES, SALVAGE_SEGMENT_OFFSETS_MAX, SALVAGE_STRETCH_BATCHES, SCAN_CHUNK_BYTES, SEGMENT_HEADER_BYTES,
};
use crate::segment::{EndMark, Identity, Mismatch, Owner, Salt, chain_next, identity_of, marks_of, own_identity_of};
use crate::storage::{Storage, StorageFile, read_up_to};

/// The offset after the last batch that was taken, and its epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reached {
    pub(super) offset: u64,
    pub(super) epoch: Option<u32>,
}

pub(super) struct Intact {
    pub(super) header: Header,
    pub(super) bytes: Vec<u8>,
    pub(super) follows_damage: bool,
}

pub(super) struct Reader {
    file: Arc<dyn StorageFile>,
    pub(super) identity: Option<Identity>,
    pub(super) mark: Option<EndMark>,
    /// Whether the batches have led to the chain hash of the end mark.
    pub(super) is_confirmed: bool,
    /// Whether anything but zeros follows the last batch above the end mark.
    pub(super) has_torn_end: bool,
    /// The epoch of a deleted record before the segment. A header with an earlier one discredits no other batch.
    pub(super) least_epoch: Option<u32>,
    salt: Salt,
    chain: u64,
    /// The position and length of a batch that only the chain hash shows to be damaged.
    altered: Option<(u64, u64)>,
    /// The batches before this position are those of another segment, whose header has come with them.
    foreign_to: u64,
    /// The base offset of the next file.
    next_base: u64,
    position: u64,
    len: u64,
    buffer: (u64, Vec<u8>),
}

/// Pages that cannot be read come as zeros.
fn read_around_errors(file: &dyn StorageFile, position: u64, len: usize) -> Vec<u8> {
    let padded = |mut bytes: Vec<u8>, len| {
        bytes.resize(len, 0);
        bytes
    };
    let page = |at| padded(read_up_to(file, at, PAGE_BYTES as usize).unwrap_or_default(), PAGE_BYTES as usize);
    let by_pages = |_| (position..position + len as u64).step_by(PAGE_BYTES as usize).flat_map(page).collect();
    padded(read_up_to(file, position, len).unwrap_or_else(by_pages), len)
}

/// What the segment's header says, as far as it is intact.
pub(super) fn read_header(file: &dyn StorageFile, path: &Path, base: u64) -> (Option<Identity>, Option<EndMark>) {
    let page = read_around_errors(file, 0, SEGMENT_HEADER_BYTES as usize);
    let identity = own_identity_of(&page, path).ok().filter(|identity| identity.base == base);
    (identity, identity.and_then(|identity| marks_of(&page, &identity).first().map(|(_, mark)| *mark)))
}

impl Reader {
    pub(super) fn open(storage: &dyn Storage, path: &Path, base: u64, next_base: u64) -> Result<Self, LogError> {
        let file = storage.open(path).map_err(LogError::read(path))?;
        let len = file.len().map_err(LogError::read(path))?;
        let (identity, mark) = read_header(&*file, path, base);
        let mut reader = Self {
            file,
            identity,
            mark,
            is_confirmed: mark.is_some_and(|mark| mark.next == base),
            salt: identity.map_or(Salt::NONE, |identity| identity.salt),
            chain: identity.map_or(0, |identity| identity.chain),
            has_torn_end: false,
            least_epoch: None,
            altered: None,
            foreign_to: 0,
            next_base,
            position: SEGMENT_HEADER_BYTES,
            len: mark.filter(|mark| mark.finalized).map_or(len, |mark| mark.end.min(len)),
            buffer: (0, Vec::new()),
        };
        if identity.is_none() {
            reader.find_salt(Owner::of_segment(path), base);
        }
        reader.find_altered_header(base);
        Ok(reader)
    }

    /// Reads ahead for a damaged offset, or a flipped bit in an epoch. Its batch might still fit between its neighbours, or discredit one
    /// of them.
    fn find_altered_header(&mut self, base: u64) {
        let Some(mark) = self.mark else { return };
        let (mut found, mut stretches) = (self.chain, Vec::new());
        for (number, (position, header)) in self.headers(self.position, mark.end).enumerate() {
            found = chain_next(found, &header);
            if number.is_multiple_of(SALVAGE_STRETCH_BATCHES) {
                stretches.push(position);
            }
        }
        if found == mark.chain {
            return;
        }
        let (mut mismatch, offsets) = (Mismatch { found, wanted: mark.chain }, base..mark.next);
        self.altered = stretches.into_iter().rev().find_map(|from| {
            let stretch: Vec<_> = self.headers(from, mark.end).take(SALVAGE_STRETCH_BATCHES).collect();
            let (position, header) = stretch.iter().rfind(|(_, header)| mismatch.undo(header, &offsets))?;
            Some((*position, header.total_len() as u64))
        });
    }

    /// The headers up to `end` or to the first unreadable one, each with its position.
    fn headers(&mut self, from: u64, end: u64) -> impl Iterator<Item = (u64, Header)> + '_ {
        let mut next = from;
        std::iter::from_fn(move || {
            let position = Some(next).filter(|next| *next < end)?;
            let header = self.header_at(position)?;
            next += header.total_len() as u64;
            Some((position, header))
        })
    }

    /// The length of the batch at this position, if it has the altered header.
    fn altered_len(&self, position: u64) -> Option<u64> {
        self.altered.filter(|(at, _)| *at == position).map(|(_, len)| len)
    }

    /// Finds the salt of a segment without a header.
    ///
    /// The first batch shows it, unless that is damaged, or has come with the header of another segment. The salt of a reused file is
    /// then lost.
    fn find_salt(&mut self, owner: Option<Owner>, base: u64) {
        let foreign = self.skip_foreign();
        let shown = self.bytes(self.position, 8).first_chunk().map(|front| Salt::of_batch(*front, base));
        let shown = shown.filter(|salt| foreign.is_none_or(|foreign| !salt.forms().contains(&foreign)));
        let shown = shown.and_then(|salt| self.intact_form(salt, base));
        self.salt = shown.or_else(|| self.search_salt(owner?, base)).unwrap_or(Salt::NONE);
        self.position = SEGMENT_HEADER_BYTES;
    }

    /// If the file has the header of another segment, returns its salt, and hides the batches that its end mark proves to be foreign.
    fn skip_foreign(&mut self) -> Option<Salt> {
        let page = self.bytes(0, SEGMENT_HEADER_BYTES as usize);
        let identity = identity_of(page).ok()?;
        if let Some((_, mark)) = marks_of(page, &identity).first().copied() {
            self.salt = identity.salt;
            let headers = self.headers(SEGMENT_HEADER_BYTES, mark.end);
            if headers.fold(identity.chain, |chain, (_, header)| chain_next(chain, &header)) == mark.chain {
                self.foreign_to = mark.end;
            }
        }
        Some(identity.salt)
    }

    /// Moves on until it finds a batch with the salt of a new file of this owner. Skips batches that have none.
    fn search_salt(&mut self, owner: Owner, base: u64) -> Option<Salt> {
        while self.position < self.len {
            let salt = Salt::shown_by(*self.bytes(self.position, 8).first_chunk()?, owner, base);
            self.salt = salt;
            // Checksums take time, and under this salt any bytes have a likely offset.
            let is_likely = self.header_at(self.position).is_some_and(|it| it.record_count == it.last_offset_delta + 1);
            if !salt.is_none()
                && is_likely
                && let Some(salt) = self.intact_form(salt, base)
            {
                return Some(salt);
            }
            self.position += self.batch_len(Salt::NONE, base).unwrap_or(1);
        }
        None
    }

    /// The form of this salt under which the batch at the position is intact.
    fn intact_form(&mut self, salt: Salt, base: u64) -> Option<Salt> {
        salt.forms().into_iter().find(|form| self.batch_len(*form, base).is_some())
    }

    /// Takes this salt, and returns the length of the batch at the position, if that is intact and has offsets of this segment.
    fn batch_len(&mut self, salt: Salt, base: u64) -> Option<u64> {
        self.salt = salt;
        let header = self.header_at(self.position)?;
        // Checksums take time, and random bytes mostly give an absurd offset, even in the last segment.
        let end = self.next_base.min(base.saturating_add(SALVAGE_SEGMENT_OFFSETS_MAX));
        let fits = base <= header.base_offset && header.next_offset() <= end;
        fits.then(|| self.checked(&header)).flatten().map(|bytes| bytes.len() as u64)
    }

    fn bytes(&mut self, position: u64, len: usize) -> &[u8] {
        let end = position + len as u64;
        if position < self.buffer.0 || end > self.buffer.0 + self.buffer.1.len() as u64 {
            let (from, to) = (position - position % PAGE_BYTES, self.len.min(end + SCAN_CHUNK_BYTES as u64).max(end));
            self.buffer = (from, read_around_errors(&*self.file, from, (to - from) as usize));
        }
        &self.buffer.1[(position - self.buffer.0) as usize..][..len]
    }

    fn header_at(&mut self, position: u64) -> Option<Header> {
        if position < self.foreign_to || self.altered_len(position).is_some() {
            return None;
        }
        let mut front: [u8; Header::LEN] = *self.bytes(position, Header::LEN).first_chunk()?;
        if front == [0; Header::LEN] {
            return None;
        }
        self.salt.remove_from(&mut front);
        Header::parse(&front).ok().filter(|header| header.total_len() <= MAX_BATCH_BYTES_CEILING)
    }

    /// The batch at the position, if its checksum is right.
    fn checked(&mut self, header: &Header) -> Option<Vec<u8>> {
        let mut bytes = self.bytes(self.position, header.total_len()).to_vec();
        self.salt.remove_from(&mut bytes);
        let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
        batch::check(&bytes, &limits, Origin::Cluster).is_ok().then_some(bytes)
    }

    fn fits(&self, header: &Header, position: u64, reached: Reached, may_skip: bool) -> bool {
        let may_skip = may_skip || self.identity.is_none_or(|identity| identity.compacted.is_some());
        let is_within = match self.mark.filter(|mark| position < mark.end) {
            Some(mark) => header.next_offset() <= mark.next && header.leader_epoch <= mark.epoch,
            // In the last segment, nothing else limits a damaged offset.
            None if self.mark.is_some_and(|mark| position == mark.end && header.base_offset != mark.next) => false,
            None => header.next_offset() <= self.next_base && self.mark.is_none_or(|it| it.next <= header.base_offset),
        };
        let is_next = header.base_offset == reached.offset || (may_skip && header.base_offset > reached.offset);
        is_within && is_next && header.leader_epoch >= reached.epoch.or(Some(0))
    }

    /// Whether what follows the batch at the position continues it, and whether it contradicts it.
    fn judge_by_successor(&mut self, header: &Header, reached: Reached) -> (bool, bool) {
        let end = self.position + header.total_len() as u64;
        if let Some(mark) = self.mark.filter(|mark| mark.end == end) {
            return (mark.next == header.next_offset(), false);
        }
        if self.mark.is_some_and(|mark| mark.end <= self.position) && header.next_offset() == self.next_base {
            return (true, false);
        }
        let Some(next) = self.header_at(end) else {
            return (self.mark.is_none() && end == self.len, false);
        };
        let after = Reached { offset: header.next_offset(), epoch: header.leader_epoch };
        let is_continued = self.fits(&next, end, after, false);
        // If checksums cover epochs, they show which of the two is wrong.
        let is_too_late = (header.leader_epoch > next.leader_epoch && !self.salt.covers_epochs())
            || (header.base_offset > reached.offset && after.offset > next.base_offset);
        (is_continued, is_too_late && next.leader_epoch >= self.least_epoch && self.fits(&next, end, reached, true))
    }

    pub(super) fn next_after(&mut self, reached: Reached) -> Option<Intact> {
        // A batch is known to begin at the position, unless the search for one is under way.
        let (mut follows_damage, mut is_searching) = (false, false);
        while self.position < self.len {
            // What was skipped had an offset too. Zeros over the front of a batch must not make it the log's first.
            let header = self.header_at(self.position).filter(|it| !follows_damage || it.base_offset > reached.offset);
            let mut skipped = self.altered_len(self.position);
            if let Some(header) = header.filter(|header| self.fits(header, self.position, reached, follows_damage)) {
                let (is_continued, is_contradicted) = self.judge_by_successor(&header, reached);
                let is_in_place = is_continued || !(is_searching || is_contradicted);
                if is_in_place && let Some(bytes) = self.checked(&header) {
                    self.position += bytes.len() as u64;
                    self.chain = chain_next(self.chain, &header);
                    self.is_confirmed |= self.mark.is_some_and(|mark| mark.chain == self.chain);
                    return Some(Intact { header, bytes, follows_damage });
                }
                skipped = is_continued.then(|| header.total_len() as u64);
            }
            // As for a start, the log ends with the first unfinished write above the end mark, unless another segment shows that it goes on.
            if self.mark.is_some_and(|mark| self.position >= mark.end) {
                let mut rest = (self.position..self.len).step_by(SCAN_CHUNK_BYTES);
                self.has_torn_end =
                    follows_damage || rest.any(|at| self.bytes(at, SCAN_CHUNK_BYTES).iter().any(|byte| *byte != 0));
                if !self.has_torn_end || self.next_base == u64::MAX || reached.offset >= self.next_base {
                    break;
                }
            }
            self.position += skipped.unwrap_or(1);
            is_searching = skipped.is_none() && self.mark.is_none_or(|mark| self.position != mark.end);
            follows_damage = true;
        }
        None
    }
}
