//! The names of objects. Each begins with its history, and those that belong to a round lie in folders of a thousand rounds.

use crate::limits::FOLDER_ROUNDS;
use crate::pb;
use protocol::ids::HistoryId;

/// The kinds of objects that belong to a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Cut,
    Catalog,
    Index,
    Pack,
    /// It has the round and the id of the object that it stands in for.
    StandIn,
    /// It has the round of its last cut, and its id begins with the number of its first.
    Map,
}

impl Kind {
    /// Those that a restore may depend on.
    pub(crate) const ESSENTIAL: [Kind; 5] = [Kind::Cut, Kind::Catalog, Kind::Index, Kind::Pack, Kind::StandIn];
}

/// What a stand-in is for.
#[derive(Debug)]
pub(crate) struct Original {
    pub(crate) round: u64,
    /// Empty for a cut.
    pub(crate) id: Vec<u8>,
    /// Of a place in its pack. 0 for a whole object.
    pub(crate) position: u64,
}

impl Original {
    pub(crate) fn cut(number: u64) -> Self {
        Self { round: number, id: Vec::new(), position: 0 }
    }

    pub(crate) fn whole(object: &pb::ObjectRef) -> Self {
        Self::place(object, 0)
    }

    pub(crate) fn place(pack: &pb::ObjectRef, position: u64) -> Self {
        Self { round: pack.round, id: pack.id.to_vec(), position }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Names(pub(crate) HistoryId);

impl Names {
    pub(crate) fn history(self) -> String {
        format!("{}/history", self.0)
    }

    pub(crate) fn pins(self) -> String {
        format!("{}/pins", self.0)
    }

    pub(crate) fn pin(self, name: &str) -> String {
        format!("{}/{name}", self.pins())
    }

    pub(crate) fn witnesses(self) -> String {
        format!("{}/witnesses", self.0)
    }

    pub(crate) fn witness(self, pin: &str, cut: u64) -> String {
        format!("{}/{cut:012}-{pin}", self.witnesses())
    }

    pub(crate) fn floors(self) -> String {
        format!("{}/floors", self.0)
    }

    pub(crate) fn floor(self, cut: u64) -> String {
        format!("{}/{cut:012}", self.floors())
    }

    /// It lies among the floors, which brokers may not write.
    pub(crate) fn releases(self) -> String {
        format!("{}/released", self.floors())
    }

    pub(crate) fn release(self, pin: &str, cut: u64) -> String {
        format!("{}/{cut:012}-{pin}", self.releases())
    }

    /// It lies among the floors, so that no broker can write what an expiry has found.
    pub(crate) fn notes(self) -> String {
        format!("{}/notes", self.floors())
    }

    pub(crate) fn note(self, number: u64) -> String {
        format!("{}/{number:012}", self.notes())
    }

    pub(crate) fn folder(self, kind: Kind) -> String {
        let folder = match kind {
            Kind::Cut => "cuts",
            Kind::Catalog => "catalogs",
            Kind::Index => "indexes",
            Kind::Pack => "packs",
            Kind::StandIn => "stand-ins",
            Kind::Map => "maps",
        };
        format!("{}/{folder}", self.0)
    }

    pub(crate) fn cut(self, number: u64) -> String {
        self.object(Kind::Cut, number, &[])
    }

    /// The folder that has the objects of this round.
    pub(crate) fn folder_of(self, kind: Kind, round: u64) -> String {
        let (upper, lower) = (round / FOLDER_ROUNDS / FOLDER_ROUNDS, round / FOLDER_ROUNDS % FOLDER_ROUNDS);
        format!("{}/{upper:06}/{lower:03}", self.folder(kind))
    }

    /// A cut has no id, so that only one writer can create it.
    pub(crate) fn object(self, kind: Kind, round: u64, id: &[u8]) -> String {
        let dash = if id.is_empty() { "" } else { "-" };
        format!("{}/{round:012}{dash}{}", self.folder_of(kind, round), hex(id))
    }

    pub(crate) fn stand_in(self, of: &Original, number: u32) -> String {
        format!("{}_{}_{number}", self.object(Kind::StandIn, of.round, &of.id), of.position)
    }

    pub(crate) fn parse_stand_in(self, name: &str) -> Option<Original> {
        let mut parts = last_part(name).split('_');
        let object = parts.next()?;
        let (round, id) = match object.split_once('-') {
            Some((round, id)) => (round, from_hex::<16>(id)?.to_vec()),
            None => (object, Vec::new()),
        };
        let of = Original { round: round.parse().ok()?, id, position: parts.next()?.parse().ok()? };
        (self.stand_in(&of, parts.next()?.parse().ok()?) == name).then_some(of)
    }

    /// Round and id of an object. None for a name that no writer would have chosen.
    pub(crate) fn parse(self, kind: Kind, name: &str) -> Option<(u64, Vec<u8>)> {
        let last = last_part(name);
        let (round, id) = match kind {
            Kind::StandIn => return self.parse_stand_in(name).map(|of| (of.round, of.id)),
            Kind::Cut => (last, Vec::new()),
            _ => last.split_once('-').and_then(|(round, id)| Some((round, from_hex::<16>(id)?.to_vec())))?,
        };
        let round = round.parse().ok()?;
        (self.object(kind, round, &id) == name).then_some((round, id))
    }
}

pub(crate) fn last_part(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(_, last)| last)
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut digits = text.chars().map(|digit| digit.to_digit(16));
    let mut bytes = [0; N];
    for byte in &mut bytes {
        *byte = (digits.next()?? * 16 + digits.next()??) as u8;
    }
    digits.next().is_none().then_some(bytes)
}
