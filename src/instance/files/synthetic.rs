//! Synthetic files: devices, and generated files that describe the instance and its machine. Many
//! programs assume that these exist. This module performs no I/O.

/// The maximum memory of a program, in KiB.
const MAX_MEMORY_KIB: u64 = 4 << 20;

/// A device in `/dev`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceFile {
    Null,
    Zero,
    Full,
    /// `/dev/urandom` and `/dev/random`.
    Random,
    Stdin,
    /// `/dev/stdout`, which writes to the call's log or to its output.
    Stdout,
    /// `/dev/stderr`, which writes to the call's log.
    Stderr,
}

/// A read-only file in `/proc` or `/etc`, whose contents are generated when it is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyntheticFile {
    CpuInfo,
    MemInfo,
    Uptime,
    LoadAvg,
    Version,
    Status,
    Statm,
    Cmdline,
    Passwd,
    Group,
    Hosts,
    ResolvConf,
    /// `/etc/localtime`, which is always UTC.
    LocalTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyntheticKind {
    Directory,
    Device(DeviceFile),
    File(SyntheticFile),
}

/// A synthetic file or directory, as an index into [`ENTRIES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyntheticEntry(u8);

/// The parent's index, the name and the kind of each entry. Entry 0 is the root.
const ENTRIES: &[(u8, &str, SyntheticKind)] = &[
    (u8::MAX, "", SyntheticKind::Directory),
    (0, "dev", SyntheticKind::Directory),
    (0, "proc", SyntheticKind::Directory),
    (0, "etc", SyntheticKind::Directory),
    (2, "self", SyntheticKind::Directory),
    (1, "null", SyntheticKind::Device(DeviceFile::Null)),
    (1, "zero", SyntheticKind::Device(DeviceFile::Zero)),
    (1, "full", SyntheticKind::Device(DeviceFile::Full)),
    (1, "random", SyntheticKind::Device(DeviceFile::Random)),
    (1, "urandom", SyntheticKind::Device(DeviceFile::Random)),
    (1, "stdin", SyntheticKind::Device(DeviceFile::Stdin)),
    (1, "stdout", SyntheticKind::Device(DeviceFile::Stdout)),
    (1, "stderr", SyntheticKind::Device(DeviceFile::Stderr)),
    (2, "cpuinfo", SyntheticKind::File(SyntheticFile::CpuInfo)),
    (2, "meminfo", SyntheticKind::File(SyntheticFile::MemInfo)),
    (2, "uptime", SyntheticKind::File(SyntheticFile::Uptime)),
    (2, "loadavg", SyntheticKind::File(SyntheticFile::LoadAvg)),
    (2, "version", SyntheticKind::File(SyntheticFile::Version)),
    (4, "status", SyntheticKind::File(SyntheticFile::Status)),
    (4, "statm", SyntheticKind::File(SyntheticFile::Statm)),
    (4, "cmdline", SyntheticKind::File(SyntheticFile::Cmdline)),
    (3, "passwd", SyntheticKind::File(SyntheticFile::Passwd)),
    (3, "group", SyntheticKind::File(SyntheticFile::Group)),
    (3, "hosts", SyntheticKind::File(SyntheticFile::Hosts)),
    (3, "resolv.conf", SyntheticKind::File(SyntheticFile::ResolvConf)),
    (3, "localtime", SyntheticKind::File(SyntheticFile::LocalTime)),
];

impl SyntheticEntry {
    /// Used only to look up its children.
    pub const ROOT: Self = Self(0);
    /// `/etc`, where a user's own files take precedence.
    pub const ETC: Self = Self(3);

    fn row(self) -> (u8, &'static str, SyntheticKind) {
        ENTRIES[usize::from(self.0)]
    }

    pub fn kind(self) -> SyntheticKind {
        self.row().2
    }

    /// Returns the parent directory, or `None` if that is the root.
    pub fn parent(self) -> Option<Self> {
        let (parent, ..) = self.row();
        (parent != 0 && parent != u8::MAX).then_some(Self(parent))
    }

    /// Returns an inode number that no real file has.
    pub fn inode(self) -> u64 {
        1 << 62 | u64::from(self.0)
    }

    pub fn children(self) -> impl Iterator<Item = (&'static str, Self)> {
        let rows = (0..).zip(ENTRIES).filter(move |(_, (parent, ..))| *parent == self.0);
        rows.map(|(index, (_, name, _))| (*name, Self(index)))
    }

    pub fn child(self, name: &str) -> Option<Self> {
        self.children().find(|(candidate, _)| *candidate == name).map(|(_, entry)| entry)
    }
}

/// The values that synthetic files report.
pub struct GuestProcessInfo<'a> {
    /// The size of the instance's memory, in bytes.
    pub memory: u64,
    /// The number of threads that it may run concurrently.
    pub threads: u32,
    pub user: &'a str,
    /// The arguments, starting with the function's name.
    pub arguments: &'a [&'a str],
    /// The monotonic clock, in nanoseconds.
    pub clock: u64,
}

impl SyntheticFile {
    pub fn contents(self, process: &GuestProcessInfo<'_>) -> Vec<u8> {
        let used = process.memory >> 10;
        let text = match self {
            Self::CpuInfo => (0..process.threads)
                .map(|number| {
                    format!(
                        "processor\t: {number}\nvendor_id\t: WebAssembly\nmodel name\t: WebAssembly\n\
                         cpu MHz\t\t: 1000.000\ncache size\t: 1024 KB\ncpu cores\t: {}\n\n",
                        process.threads
                    )
                })
                .collect(),
            Self::MemInfo => {
                let free = MAX_MEMORY_KIB - used.min(MAX_MEMORY_KIB);
                format!(
                    "MemTotal: {MAX_MEMORY_KIB:12} kB\nMemFree: {free:13} kB\nMemAvailable: {free:8} kB\n"
                )
            }
            Self::Uptime => format!("{0}.00 {0}.00\n", process.clock / 1_000_000_000),
            Self::LoadAvg => "0.00 0.00 0.00 1/1 42\n".to_owned(),
            Self::Version => "Linux version 6.0.0 (WebAssembly)\n".to_owned(),
            Self::Status => ["VmPeak", "VmSize", "VmHWM", "VmRSS", "VmData"]
                .map(|name| format!("{name}:\t{used:8} kB\n"))
                .concat(),
            Self::Statm => format!("{0} {0} 0 0 0 {0} 0\n", used / 4),
            Self::Cmdline => process.arguments.iter().map(|text| format!("{text}\0")).collect(),
            Self::Passwd => format!("{}:x:1000:1000::/:/bin/sh\n", process.user),
            Self::Group => format!("{}:x:1000:\n", process.user),
            Self::Hosts => "127.0.0.1 localhost\n::1 localhost\n".to_owned(),
            Self::ResolvConf => "# Names are resolved by the host.\n".to_owned(),
            Self::LocalTime => return utc_tzif(),
        };
        text.into_bytes()
    }
}

/// Returns a TZif file for UTC, with one local time type and no transitions.
fn utc_tzif() -> Vec<u8> {
    let counts: [u32; 6] = [0, 0, 0, 0, 1, 4];
    let mut file = b"TZif\0".to_vec();
    file.extend([0; 15]);
    file.extend(counts.iter().flat_map(|count| count.to_be_bytes()));
    // The UTC offset, the DST flag and the index of the abbreviation are all zero.
    file.extend([0; 6]);
    file.extend(b"UTC\0");
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synthetic_entries_are_found_by_path() {
        let find = |path: &str| {
            path.split('/')
                .try_fold(SyntheticEntry::ROOT, |at, name| at.child(name))
                .map(SyntheticEntry::kind)
        };
        assert_eq!(find("dev/urandom"), Some(SyntheticKind::Device(DeviceFile::Random)));
        assert_eq!(find("proc/self/statm"), Some(SyntheticKind::File(SyntheticFile::Statm)));
        assert_eq!(SyntheticEntry::ROOT.child("etc"), Some(SyntheticEntry::ETC));
        assert_eq!((find("dev/sda"), find("null")), (None, None));
        let own = SyntheticEntry::ROOT.child("proc").and_then(|proc| proc.child("self")).unwrap();
        assert_eq!(own.parent(), SyntheticEntry::ROOT.child("proc"));
        assert_eq!(own.parent().and_then(SyntheticEntry::parent), None);
        assert_eq!(utc_tzif().len(), 44 + 6 + 4);
    }
}
