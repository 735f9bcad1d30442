//! Synthetic files: devices, and generated files that describe the instance and its machine. Many
//! programs assume that these exist. This module performs no I/O.

/// The maximum memory of a program, in KiB.
const MOST: u64 = 4 << 20;

/// A device in `/dev`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceFile {
    /// `/dev/null`.
    Null,
    /// `/dev/zero`.
    Zero,
    /// `/dev/full`.
    Full,
    /// `/dev/urandom` and `/dev/random`.
    Random,
    /// `/dev/stdin`.
    Input,
    /// `/dev/stdout`, which writes to the call's log or to its output.
    Stdout,
    /// `/dev/stderr`, which writes to the call's log.
    Log,
}

/// A read-only file whose contents are generated when it is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MadeText {
    /// `/proc/cpuinfo`.
    Processor,
    /// `/proc/meminfo`.
    Memory,
    /// `/proc/uptime`.
    Uptime,
    /// `/proc/loadavg`.
    Load,
    /// `/proc/version`.
    Version,
    /// `/proc/self/status`.
    Status,
    /// `/proc/self/statm`.
    Pages,
    /// `/proc/self/cmdline`.
    Arguments,
    /// `/etc/passwd`.
    Users,
    /// `/etc/group`.
    Groups,
    /// `/etc/hosts`.
    Hosts,
    /// `/etc/resolv.conf`.
    Names,
    /// `/etc/localtime`, which is always UTC.
    Zone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MadeKind {
    Folder,
    Device(DeviceFile),
    Text(MadeText),
}

/// A synthetic file or directory, as an index into [`ENTRIES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MadeEntry(u8);

/// The parent's index, the name and the kind of each entry. Entry 0 is the root.
const ENTRIES: &[(u8, &str, MadeKind)] = &[
    (u8::MAX, "", MadeKind::Folder),
    (0, "dev", MadeKind::Folder),
    (0, "proc", MadeKind::Folder),
    (0, "etc", MadeKind::Folder),
    (2, "self", MadeKind::Folder),
    (1, "null", MadeKind::Device(DeviceFile::Null)),
    (1, "zero", MadeKind::Device(DeviceFile::Zero)),
    (1, "full", MadeKind::Device(DeviceFile::Full)),
    (1, "random", MadeKind::Device(DeviceFile::Random)),
    (1, "urandom", MadeKind::Device(DeviceFile::Random)),
    (1, "stdin", MadeKind::Device(DeviceFile::Input)),
    (1, "stdout", MadeKind::Device(DeviceFile::Stdout)),
    (1, "stderr", MadeKind::Device(DeviceFile::Log)),
    (2, "cpuinfo", MadeKind::Text(MadeText::Processor)),
    (2, "meminfo", MadeKind::Text(MadeText::Memory)),
    (2, "uptime", MadeKind::Text(MadeText::Uptime)),
    (2, "loadavg", MadeKind::Text(MadeText::Load)),
    (2, "version", MadeKind::Text(MadeText::Version)),
    (4, "status", MadeKind::Text(MadeText::Status)),
    (4, "statm", MadeKind::Text(MadeText::Pages)),
    (4, "cmdline", MadeKind::Text(MadeText::Arguments)),
    (3, "passwd", MadeKind::Text(MadeText::Users)),
    (3, "group", MadeKind::Text(MadeText::Groups)),
    (3, "hosts", MadeKind::Text(MadeText::Hosts)),
    (3, "resolv.conf", MadeKind::Text(MadeText::Names)),
    (3, "localtime", MadeKind::Text(MadeText::Zone)),
];

impl MadeEntry {
    /// Used only to look up its children.
    pub const ROOT: Self = Self(0);
    /// `/etc`, where a user's own files take precedence.
    pub const ETC: Self = Self(3);

    fn row(self) -> (u8, &'static str, MadeKind) {
        ENTRIES[usize::from(self.0)]
    }

    pub fn kind(self) -> MadeKind {
        self.row().2
    }

    /// Returns the parent directory, or `None` if that is the root.
    pub fn parent(self) -> Option<Self> {
        let (parent, ..) = self.row();
        (parent != 0 && parent != u8::MAX).then_some(Self(parent))
    }

    /// Returns an inode number that no real file has.
    pub fn number(self) -> u64 {
        1 << 62 | u64::from(self.0)
    }

    pub fn children(self) -> impl Iterator<Item = (&'static str, Self)> {
        let rows = (0..).zip(ENTRIES).filter(move |(_, (parent, ..))| *parent == self.0);
        rows.map(|(at, (_, name, _))| (*name, Self(at)))
    }

    pub fn child(self, name: &str) -> Option<Self> {
        self.children().find(|(own, _)| *own == name).map(|(_, entry)| entry)
    }
}

/// The values that synthetic files report.
pub struct TextFacts<'a> {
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

impl MadeText {
    pub fn text(self, of: &TextFacts<'_>) -> Vec<u8> {
        let used = of.memory >> 10;
        let text = match self {
            Self::Processor => (0..of.threads)
                .map(|number| {
                    format!(
                        "processor\t: {number}\nvendor_id\t: WebAssembly\nmodel name\t: WebAssembly\n\
                         cpu MHz\t\t: 1000.000\ncache size\t: 1024 KB\ncpu cores\t: {}\n\n",
                        of.threads
                    )
                })
                .collect(),
            Self::Memory => {
                let free = MOST - used.min(MOST);
                format!(
                    "MemTotal: {MOST:12} kB\nMemFree: {free:13} kB\nMemAvailable: {free:8} kB\n"
                )
            }
            Self::Uptime => format!("{0}.00 {0}.00\n", of.clock / 1_000_000_000),
            Self::Load => "0.00 0.00 0.00 1/1 42\n".to_owned(),
            Self::Version => "Linux version 6.0.0 (WebAssembly)\n".to_owned(),
            Self::Status => ["VmPeak", "VmSize", "VmHWM", "VmRSS", "VmData"]
                .map(|name| format!("{name}:\t{used:8} kB\n"))
                .concat(),
            Self::Pages => format!("{0} {0} 0 0 0 {0} 0\n", used / 4),
            Self::Arguments => of.arguments.iter().map(|text| format!("{text}\0")).collect(),
            Self::Users => format!("{}:x:1000:1000::/:/bin/sh\n", of.user),
            Self::Groups => format!("{}:x:1000:\n", of.user),
            Self::Hosts => "127.0.0.1 localhost\n::1 localhost\n".to_owned(),
            Self::Names => "# Names are resolved by the host.\n".to_owned(),
            Self::Zone => return utc(),
        };
        text.into_bytes()
    }
}

/// Returns a TZif file for UTC, with one local time type and no transitions.
fn utc() -> Vec<u8> {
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
    fn what_is_made_up_is_found_by_its_path() {
        let find = |path: &str| {
            path.split('/')
                .try_fold(MadeEntry::ROOT, |at, name| at.child(name))
                .map(MadeEntry::kind)
        };
        assert_eq!(find("dev/urandom"), Some(MadeKind::Device(DeviceFile::Random)));
        assert_eq!(find("proc/self/statm"), Some(MadeKind::Text(MadeText::Pages)));
        assert_eq!(MadeEntry::ROOT.child("etc"), Some(MadeEntry::ETC));
        assert_eq!((find("dev/sda"), find("null")), (None, None));
        let own = MadeEntry::ROOT.child("proc").and_then(|proc| proc.child("self")).unwrap();
        assert_eq!(own.parent(), MadeEntry::ROOT.child("proc"));
        assert_eq!(own.parent().and_then(MadeEntry::parent), None);
        assert_eq!(utc().len(), 44 + 6 + 4);
    }
}
