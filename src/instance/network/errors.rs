//! Translates the host's socket errors to WASI error numbers.

use std::io::ErrorKind;

use rustix::io::Errno;

const WASI_ERRNOS: [(Errno, i32); 37] = [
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
    (Errno::NOTRECOVERABLE, 56),
    (Errno::NOTSOCK, 57),
    (Errno::OPNOTSUPP, 58),
    (Errno::PERM, 63),
    (Errno::PIPE, 64),
    (Errno::PROTONOSUPPORT, 66),
    (Errno::PROTOTYPE, 67),
    (Errno::TIMEDOUT, 73),
];
/// Used for all other errors.
const WASI_EIO: i32 = 29;

pub fn wasi_errno(error: Errno) -> i32 {
    WASI_ERRNOS.iter().find(|(known, _)| *known == error).map_or(WASI_EIO, |(_, number)| *number)
}

/// Extracts the errno of an I/O error. tokio's own `WouldBlock` errors carry none.
pub fn from_io_error(error: &std::io::Error) -> Errno {
    match error.kind() {
        ErrorKind::WouldBlock => Errno::AGAIN,
        _ => Errno::from_io_error(error).unwrap_or(Errno::IO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_map_to_wasi_numbers() {
        assert_eq!(wasi_errno(Errno::CONNREFUSED), 14);
        assert_eq!(wasi_errno(Errno::NOTDIR), WASI_EIO);
        assert_eq!(
            from_io_error(&ErrorKind::WouldBlock.into()),
            Errno::AGAIN,
            "WouldBlock has no OS error code"
        );
        assert_eq!(from_io_error(&Errno::CONNRESET.into()), Errno::CONNRESET);
        assert!(WASI_ERRNOS.iter().all(|(_, number)| (1..=76).contains(number)));
    }
}
