//! The memory available to this process: the machine's total, or a lower cgroup limit set by a
//! service manager or batch system.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The names under which a version of cgroups reports memory.
#[derive(PartialEq)]
struct CgroupFiles {
    limits: &'static [&'static str],
    usage: &'static str,
    /// The key in `memory.stat` of the page cache that the kernel reclaims first.
    inactive_cache: &'static str,
    /// The key in `memory.stat` of the lowest limit of the cgroup and its ancestors.
    inherited_limit: Option<&'static str>,
}

const V1: CgroupFiles = CgroupFiles {
    limits: &["memory.limit_in_bytes"],
    usage: "memory.usage_in_bytes",
    inactive_cache: "total_inactive_file",
    inherited_limit: Some("hierarchical_memory_limit"),
};
/// Above `memory.high`, the kernel throttles a node so much that it would lose its session.
const V2: CgroupFiles = CgroupFiles {
    limits: &["memory.max", "memory.high"],
    usage: "memory.current",
    inactive_cache: "inactive_file",
    inherited_limit: None,
};

static OWN_CGROUPS: LazyLock<Vec<Cgroup>> = LazyLock::new(|| {
    cgroups(&read_table("/proc/self/cgroup"), &read_table("/proc/self/mountinfo"))
});

/// A system without control groups has no limits either. The name of an unrelated mount may not be
/// valid UTF-8.
fn read_table(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// The memory of the machine or of a cgroup, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUsage {
    pub total: u64,
    /// For a cgroup, its working set: all that it is charged for, except inactive page cache.
    pub used: u64,
}

impl MemoryUsage {
    /// Measures whichever limits this process most: the machine, its cgroup or an ancestor of that.
    pub fn read() -> io::Result<Self> {
        let meminfo = std::fs::read_to_string("/proc/meminfo")?;
        let bytes = |key| field(&meminfo, key).map(|kib| kib.saturating_mul(1024));
        let (total, available) = bytes("MemTotal:")
            .zip(bytes("MemAvailable:"))
            .ok_or_else(|| io::Error::other("/proc/meminfo lacks MemTotal or MemAvailable"))?;
        Ok(Self { total, used: total.saturating_sub(available) }.within(&OWN_CGROUPS))
    }

    fn within(self, cgroups: &[Cgroup]) -> Self {
        // Of two cgroups with the same limit, the ancestor reaches it first.
        let limited = cgroups.iter().rev().filter_map(|cgroup| Some((cgroup.limit()?, cgroup)));
        match limited.min_by_key(|(limit, _)| *limit) {
            // Some sandboxes report a limit, but no usage.
            Some((total, cgroup)) if total < self.total => {
                Self { total, used: cgroup.working_set().unwrap_or(self.used.min(total)) }
            }
            _ => self,
        }
    }
}

/// The number after `key` at the start of a line.
fn field(text: &str, key: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| words.next().filter(|it| *it == key).and(words.next()))?.parse().ok()
}

struct Cgroup {
    directory: PathBuf,
    files: &'static CgroupFiles,
}

impl Cgroup {
    fn read(&self, file: &str) -> Option<String> {
        std::fs::read_to_string(self.directory.join(file)).ok()
    }

    fn number(&self, file: &str) -> Option<u64> {
        self.read(file)?.trim().parse().ok()
    }

    /// A cgroup without the memory controller has no limit.
    fn limit(&self) -> Option<u64> {
        let own = self.files.limits.iter().filter_map(|file| self.number(file));
        own.chain(self.inherited_limit()).min()
    }

    /// Only cgroup v1 reveals the limits of ancestors that are not mounted, as in a container.
    fn inherited_limit(&self) -> Option<u64> {
        let key = self.files.inherited_limit?;
        field(&self.read("memory.stat")?, key)
    }

    fn working_set(&self) -> Option<u64> {
        let cache = self.read("memory.stat").and_then(|it| field(&it, self.files.inactive_cache));
        Some(self.number(self.files.usage)?.saturating_sub(cache.unwrap_or(0)))
    }
}

/// A process's cgroups and their ancestors, given the contents of its `cgroup` and `mountinfo`
/// files.
fn cgroups(groups: &str, mounts: &str) -> Vec<Cgroup> {
    let mounts: Vec<CgroupMount> = mounts.lines().filter_map(CgroupMount::parse).collect();
    let all = groups.lines().flat_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, group) = (parts.next().unwrap_or_default(), parts.next());
        // cgroup v2 has a single hierarchy, which is listed without controllers.
        let files = match controllers {
            "" => &V2,
            _ if controllers.split(',').any(|one| one == "memory") => &V1,
            _ => return Vec::new(),
        };
        let of = mounts.iter().filter(|mount| mount.files == files);
        of.flat_map(|mount| mount.with_ancestors(Path::new(group.unwrap_or("/")))).collect()
    });
    all.collect()
}

/// A mounted cgroup hierarchy.
struct CgroupMount {
    /// The cgroup at the mount point.
    root: PathBuf,
    point: PathBuf,
    files: &'static CgroupFiles,
}

impl CgroupMount {
    fn parse(line: &str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut system = system.split(' ');
        let files = match (system.next()?, system.nth(1)?) {
            ("cgroup2", _) => &V2,
            ("cgroup", options) if options.split(',').any(|one| one == "memory") => &V1,
            _ => return None,
        };
        let mut mount = mount.split(' ').skip(3);
        Some(Self { root: unescape(mount.next()?), point: unescape(mount.next()?), files })
    }

    fn with_ancestors(&self, group: &Path) -> Vec<Cgroup> {
        // If the cgroup is outside the mounted subtree, as in a container, only the top is visible.
        let below = group.strip_prefix(&self.root).unwrap_or(Path::new(""));
        let group = self.point.join(below);
        let levels = group.ancestors().take_while(|level| level.starts_with(&self.point));
        levels.map(|level| Cgroup { directory: level.to_owned(), files: self.files }).collect()
    }
}

/// Decodes a path in `mountinfo`. systemd puts backslashes in the names of many cgroups.
fn unescape(path: &str) -> PathBuf {
    let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", "\\")];
    escapes.iter().fold(path.to_owned(), |path, (code, text)| path.replace(code, text)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cgroup_limit(groups: &str, mounts: &str) -> Option<u64> {
        cgroups(groups, mounts).iter().filter_map(Cgroup::limit).min()
    }

    /// Creates a directory that imitates a cgroup hierarchy with these limits.
    fn groups(file: &str, limits: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (group, limit) in limits {
            let group = dir.path().join(group);
            std::fs::create_dir_all(&group).unwrap();
            std::fs::write(group.join(file), format!("{limit}\n")).unwrap();
        }
        dir
    }

    #[test]
    fn the_limit_of_a_service_is_that_of_the_smallest_group_above_it() {
        let all = [("system.slice", "3000"), ("system.slice/faasm.service", "max"), ("b/job", "7")];
        let dir = groups("memory.max", &all);
        let point = dir.path().display();
        let mounts = format!("30 23 0:26 / {point} rw,nosuid shared:4 - cgroup2 cgroup2 rw\n");
        let of = |group: &str| cgroup_limit(&format!("0::{group}\n"), &mounts);
        assert_eq!(of("/system.slice/faasm.service"), Some(3000));
        // The last one has no memory controller of its own.
        assert_eq!(of("/b/job/step"), Some(7));
        assert_eq!((of("/"), of("/elsewhere")), (None, None));
        assert_eq!(cgroup_limit("0::/b/job\n", ""), None);
    }

    #[test]
    fn the_first_version_and_containers_have_limits_too() {
        let all = [("", "9223372036854771712"), ("slurm/job_7", "5000"), ("slurm/job_7/s", "6000")];
        let dir = groups("memory.limit_in_bytes", &all);
        let point = dir.path().display();
        let mount = |root: &str| {
            let cpu = "33 32 0:30 / /nowhere rw - cgroup cgroup rw,cpu,cpuacct\n";
            format!("{cpu}34 32 0:31 {root} {point} rw,relatime - cgroup cgroup rw,memory\n")
        };
        let job = "5:cpu,cpuacct:/x\n4:memory:/slurm/job_7/s\n0::/\n";
        assert_eq!(cgroup_limit(job, &mount("/")), Some(5000));
        let inside = "4:memory:/docker/ab/slurm/job_7\n";
        assert_eq!(cgroup_limit(inside, &mount("/docker/ab")), Some(5000));
        assert_eq!(
            cgroup_limit("4:memory:/../other\n", &mount("/docker/ab")),
            Some(9223372036854771712)
        );
    }

    #[test]
    fn the_usage_is_the_working_set_of_the_cgroup_with_the_lowest_max_or_high() {
        let dir = groups("memory.max", &[("pod", "4000"), ("pod/node", "3000")]);
        for (file, text) in [
            ("pod/memory.high", "2000\n"),
            ("pod/memory.current", "1500\n"),
            ("pod/memory.stat", "active_file 100\ninactive_file 300\n"),
            ("pod/node/memory.high", "max\n"),
            ("pod/node/memory.current", "700\n"),
        ] {
            std::fs::write(dir.path().join(file), text).unwrap();
        }
        let mounts = format!("30 23 0:26 / {} rw - cgroup2 cgroup2 rw\n", dir.path().display());
        let own = cgroups("0::/pod/node\n", &mounts);
        let [large, small] = [9000, 1000].map(|total| MemoryUsage { total, used: 5 });
        assert_eq!(large.within(&own), MemoryUsage { total: 2000, used: 1200 });
        assert_eq!(small.within(&own), small);
    }

    #[test]
    fn a_container_with_the_first_version_finds_the_limit_of_its_pod() {
        let dir = groups("memory.limit_in_bytes", &[("", "9223372036854771712")]);
        std::fs::write(dir.path().join("memory.stat"), "hierarchical_memory_limit 4000\n").unwrap();
        let point = dir.path().display();
        let mounts = format!("34 32 0:31 /pod/node {point} ro - cgroup cgroup rw,memory\n");
        assert_eq!(cgroup_limit("4:memory:/pod/node\n", &mounts), Some(4000));
    }

    #[test]
    fn unusual_names_of_mounts_do_not_hide_a_limit() {
        let dir = groups("memory.max", &[("all groups/node", "3000")]);
        let point = dir.path().display();
        let mount = format!(r"30 23 0:26 /a\134x2db {point}/all\040groups rw - cgroup2 cgroup2 rw");
        let file = dir.path().join("mountinfo");
        let other = b"29 23 8:1 / /media/\xe9 rw - vfat /dev/sda1 rw\n";
        std::fs::write(&file, [other.as_slice(), mount.as_bytes()].concat()).unwrap();
        assert_eq!(cgroup_limit(r"0::/a\x2db/node", &read_table(file)), Some(3000));
    }

    #[test]
    fn this_machine_has_memory() {
        let usage = MemoryUsage::read().unwrap();
        assert!(usage.total > 1 << 20 && usage.used > 0);
    }
}
