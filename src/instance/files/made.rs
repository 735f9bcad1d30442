//! What the host makes up: devices, and texts about the instance and its machine. Many programs do not ask
//! whether there are any. Pure.

/// The memory that a program can have, in KiB.
const MOST: u64 = 4 << 20;

/// A device, which is there whatever the files are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceFile {
    /// `/dev/null`: takes all and has nothing.
    Null,
    /// `/dev/zero`: zeros without end.
    Zero,
    /// `/dev/full`: has no room.
    Full,
    /// `/dev/urandom` and `/dev/random`.
    Random,
    /// `/dev/stdin`.
    Input,
    /// `/dev/stdout`: the log, or the output.
    Stdout,
    /// `/dev/stderr`: the log.
    Log,
}

/// A text about the instance or its machine.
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
    /// `/etc/localtime`: UTC.
    Zone,
}

/// What something that is made up is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MadeKind {
    /// A folder.
    Folder,
    /// A device.
    Device(DeviceFile),
    /// A file that can be read.
    Text(MadeText),
}

/// Something that is made up, by its place in [`ENTRIES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MadeEntry(u8);

/// The folder of each, its name, and what it is. The first one stands for the root.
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
    /// The root, for what is below it.
    pub const ROOT: Self = Self(0);
    /// `/etc`, where files of the user's own go before these.
    pub const ETC: Self = Self(3);

    fn row(self) -> (u8, &'static str, MadeKind) {
        ENTRIES.get(usize::from(self.0)).copied().unwrap_or((0, "", MadeKind::Folder))
    }

    /// What it is.
    pub fn kind(self) -> MadeKind {
        self.row().2
    }

    /// The folder that it is in; `None` for those in the root.
    pub fn parent(self) -> Option<Self> {
        let (parent, ..) = self.row();
        (parent != 0 && parent != u8::MAX).then_some(Self(parent))
    }

    /// A number that no file has.
    pub fn number(self) -> u64 {
        1 << 62 | u64::from(self.0)
    }

    /// What is in it, by their names.
    pub fn children(self) -> impl Iterator<Item = (&'static str, Self)> {
        let rows = (0..).zip(ENTRIES).filter(move |(_, (parent, ..))| *parent == self.0);
        rows.map(|(at, (_, name, _))| (*name, Self(at)))
    }

    /// What has this name in it.
    pub fn child(self, name: &str) -> Option<Self> {
        self.children().find(|(own, _)| *own == name).map(|(_, entry)| entry)
    }
}

/// What the texts say.
pub struct TextFacts<'a> {
    /// Bytes of memory that the instance has.
    pub memory: u64,
    /// How many threads it may run at once.
    pub threads: u32,
    /// Its user.
    pub user: &'a str,
    /// Its arguments, its own name first.
    pub arguments: &'a [&'a str],
    /// What its monotonic clock shows, in nanoseconds.
    pub clock: u64,
}

impl MadeText {
    /// What is in the file.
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

/// UTC as a file of time zones has it: one kind of time, and no changes.
fn utc() -> Vec<u8> {
    let counts: [u32; 6] = [0, 0, 0, 0, 1, 4];
    let mut file = b"TZif\0".to_vec();
    file.extend([0; 15]);
    file.extend(counts.iter().flat_map(|count| count.to_be_bytes()));
    // No seconds from UTC, no summer time, its name.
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
