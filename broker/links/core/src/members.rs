//! Keeps the members of groups from making the last cut of a switchover too large for a message. Offsets are never left out.

use prost::Message;
use protocol::rpc::pb::cuts::v1::GroupOffsets;

use crate::limits::CUT_MEMBER_BYTES_MAX;

/// Leaves out the members of the groups that do not fit. They join again at the new owner.
pub fn limit_members(groups: &mut [GroupOffsets]) {
    let mut room = CUT_MEMBER_BYTES_MAX;
    for group in groups {
        match room.checked_sub(group.members.iter().map(Message::encoded_len).sum()) {
            Some(left) => room = left,
            None => group.members.clear(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::cuts::v1::MemberRecord;

    #[test]
    fn only_the_groups_that_do_not_fit_lose_their_members() {
        let mut groups = [CUT_MEMBER_BYTES_MAX / 2, CUT_MEMBER_BYTES_MAX / 2, 1].map(|bytes| {
            let member = MemberRecord { value: vec![0; bytes].into(), ..MemberRecord::default() };
            GroupOffsets { members: vec![member], ..GroupOffsets::default() }
        });
        limit_members(&mut groups);
        assert_eq!(groups.map(|group| group.members.len()), [1, 0, 1]);
    }
}
