//! Contexts for internal messages. Their top bits identify the kind of message, so messages of
//! different kinds never match, whatever tags a program uses.

/// The position of the kind bits, which are 0 in the context of a communicator.
pub const KIND_SHIFT: u32 = 61;

/// Fault-tolerant agreements, which still work after their communicator is revoked.
pub const AGREEMENTS: u64 = 1 << KIND_SHIFT;
/// Exchanges between the leaders of two groups, under a tag that the program chose.
pub const LEADERS: u64 = 2 << KIND_SHIFT;
/// Exchanges between the members of a group, under a tag that the program chose.
pub const MEMBERS: u64 = 4 << KIND_SHIFT;
/// Combined with `LEADERS` or `MEMBERS`: an exchange under a string tag, without a communicator.
pub const STRING_TAGGED: u64 = 1 << KIND_SHIFT;
/// The setup messages of partitioned sends.
pub const PARTITIONED_SETUP: u64 = 6 << KIND_SHIFT;
/// Partitions, combined with the sender's channel number. Their source is a world rank.
pub const PARTITIONS: u64 = 7 << KIND_SHIFT;
/// Contexts without messages, whose revocation announces a failed flush of a file. They lie above
/// all channel numbers, which have 32 bits.
pub const FAILED_FLUSHES: u64 = PARTITIONS | (1 << (KIND_SHIFT - 1));

/// The context of a communicator's stoppable barriers. That of its exchanges is even.
pub fn stoppable_barriers(context: u64) -> u64 {
    context | MEMBERS | 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_kinds_are_distinct() {
        let named = [LEADERS | STRING_TAGGED, MEMBERS | STRING_TAGGED];
        let mut kinds = vec![0, AGREEMENTS, LEADERS, MEMBERS, PARTITIONED_SETUP, PARTITIONS];
        kinds.extend(named);
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), 8);
    }
}
