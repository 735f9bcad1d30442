//! Translates the host's socket errors to WASI error numbers.

use std::io::ErrorKind;

use rustix::io::Errno;

const NUMBERS: [(Errno, i32); 36] = [
    (Errno::ACCESS, 2),
    (Errno::ADDRINUSE, 3),
    (Errno::ADDRNOTAVAIL, 4),
    (Errno::AFNOSUPPORT, 5),
    (Errno::AGAIN, 6),
    (Errno::ALREADY, 7),
    (Errno::BADF, 8),
    (Errno::CONNABORTED, 13),
    (Errno::CONNREFUSED, 14),
    (Errno::CONNRESET, 15),
    (Errno::DESTADDRREQ, 17),
    (Errno::HOSTDOWN, 23),
    (Errno::HOSTUNREACH, 23),
    (Errno::INPROGRESS, 26),
    (Errno::INTR, 27),
    (Errno::INVAL, 28),
    (Errno::IO, 29),
    (Errno::ISCONN, 30),
    (Errno::MFILE, 33),
    (Errno::MSGSIZE, 35),
    (Errno::NETDOWN, 38),
    (Errno::NETRESET, 39),
    (Errno::NETUNREACH, 40),
    (Errno::NFILE, 41),
    (Errno::NOBUFS, 42),
    (Errno::NOENT, 44),
    (Errno::NOMEM, 48),
    (Errno::NOPROTOOPT, 50),
    (Errno::NOTCONN, 53),
    (Errno::NOTSOCK, 57),
    (Errno::OPNOTSUPP, 58),
    (Errno::PERM, 63),
    (Errno::PIPE, 64),
    (Errno::PROTONOSUPPORT, 66),
    (Errno::PROTOTYPE, 67),
    (Errno::TIMEDOUT, 73),
];
/// Used for all other errors.
const OTHER: i32 = 29;

pub fn number(error: Errno) -> i32 {
    NUMBERS.iter().find(|(known, _)| *known == error).map_or(OTHER, |(_, number)| *number)
}

/// Extracts the errno of an I/O error. tokio's own `WouldBlock` errors carry none.
pub fn of_io(error: &std::io::Error) -> Errno {
    match error.kind() {
        ErrorKind::WouldBlock => Errno::AGAIN,
        _ => Errno::from_io_error(error).unwrap_or(Errno::IO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_numbers_of_wasi() {
        assert_eq!(number(Errno::CONNREFUSED), 14);
        assert_eq!(number(Errno::NOTDIR), OTHER);
        assert_eq!(
            of_io(&ErrorKind::WouldBlock.into()),
            Errno::AGAIN,
            "WouldBlock has no OS error code"
        );
        assert_eq!(of_io(&Errno::CONNRESET.into()), Errno::CONNRESET);
        assert!(NUMBERS.iter().all(|(_, number)| (1..=76).contains(number)));
    }
}
