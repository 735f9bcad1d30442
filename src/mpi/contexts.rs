//! Contexts for internal messages. Their top bits identify the kind of message, so messages of
//! different kinds never match, whatever tags a program uses.

/// The position of the kind bits, which are 0 in the context of a communicator.
pub const BEGIN: u32 = 61;

/// Fault-tolerant agreements, which still work after their communicator is revoked.
pub const AGREEMENTS: u64 = 1 << BEGIN;
/// Exchanges between the leaders of two groups, under a tag that the program chose.
pub const LEADERS: u64 = 2 << BEGIN;
/// Exchanges between the members of a group, under a tag that the program chose.
pub const MEMBERS: u64 = 4 << BEGIN;
/// Combined with `LEADERS` or `MEMBERS`: an exchange under a string tag, without a communicator.
pub const NAMED: u64 = 1 << BEGIN;
/// The setup messages of partitioned sends.
pub const OPENINGS: u64 = 6 << BEGIN;
/// Partitions, combined with the sender's channel number. Their source is a world rank.
pub const PARTS: u64 = 7 << BEGIN;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_kinds_are_the_same() {
        let named = [LEADERS | NAMED, MEMBERS | NAMED];
        let mut kinds = vec![0, AGREEMENTS, LEADERS, MEMBERS, OPENINGS, PARTS];
        kinds.extend(named);
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), 8);
    }
}
