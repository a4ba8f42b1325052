//! Tells the cuts of an archivist's own cluster from those of a clone, by what their authors knew of the metadata. It reads no store.

use protocol::ids::BatchNo;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::recovery::follows;
use protocol::rpc::pb::archive::v1 as pb;

/// What an archivist knows of its cluster's past.
#[derive(Debug, Clone)]
pub(crate) struct Lineage {
    pub(crate) image: MetadataImage,
    pub(crate) term_id: u64,
    /// The highest cut that the archivist may have created. None until it has loaded the history.
    pub(crate) own_upto: Option<u64>,
}

impl Lineage {
    fn index_of(&self, term_id: u64) -> Option<usize> {
        self.image.backup.terms.iter().position(|term| term.id == term_id)
    }

    /// Whether a later archivist of this cluster has written the cut.
    pub(crate) fn is_of_successor(&self, cut: &pb::Cut) -> bool {
        let index = cut.author.and_then(|author| self.index_of(author.term_id));
        index.is_some_and(|index| self.index_of(self.term_id).is_none_or(|own| own < index))
    }

    /// Whether the cut's author knew later metadata, so that it may be a successor of which this archivist has not heard yet.
    pub(crate) fn is_ahead(&self, cut: &pb::Cut) -> bool {
        let (incarnation, batch_no) = (self.image.cluster.incarnation, self.image.batch_no.0);
        cut.author.is_some_and(|author| author.incarnation == incarnation && author.batch_no > batch_no)
    }

    /// Whether another cluster has written the cut.
    pub(crate) fn is_foreign(&self, cut: &pb::Cut) -> bool {
        let Some(author) = cut.author.filter(|_| !self.is_of_successor(cut)) else { return false };
        let (terms, incarnation) = (&self.image.backup.terms, self.image.cluster.incarnation);
        let is_forgotten =
            author.incarnation == incarnation && terms.first().is_some_and(|oldest| author.term < oldest.number);
        let is_known =
            self.index_of(author.term_id).is_some() || is_forgotten || follows(incarnation, author.incarnation);
        !is_known || self.has_parted_from(author, cut.number)
    }

    /// Whether this cluster was copied during the author's term, and before that wrote the cut. Both may then have used the same leader
    /// epochs for other records. A recovery loses batches too, but leaves their epochs behind.
    fn has_parted_from(&self, author: pb::Author, cut: u64) -> bool {
        let tenures = self.image.backup.tenure_of(BatchNo(author.batch_no)).zip(author.tenure_id);
        let has_other_batch = tenures.is_some_and(|(ours, theirs)| ours != theirs) || self.lacks_anchor(author);
        // Machines that were copied with their memory go on in the same term.
        let is_twin = author.term_id == self.term_id && self.own_upto.is_some_and(|upto| upto < cut);
        is_twin || (has_other_batch && author.incarnation == self.image.cluster.incarnation)
    }

    /// Whether the image lacks the author's anchor, and cannot have dropped it for its age.
    fn lacks_anchor(&self, author: pb::Author) -> bool {
        let backup = &self.image.backup;
        let is_older = backup.anchors.first().is_some_and(|oldest| author.batch_no <= oldest.after.0);
        !is_older && author.anchor.is_some_and(|id| !backup.has_anchor(id))
    }
}
