//! The memory available to this process: the machine's total, or a lower cgroup limit set by a
//! service manager or batch system.

use std::path::{Path, PathBuf};

/// The number of bytes of memory that this process may use.
pub fn total() -> Result<u64, String> {
    let read = |path: &str| {
        std::fs::read_to_string(path).map_err(|error| format!("failed to read {path}: {error}"))
    };
    let machine =
        parse_mem_total(&read("/proc/meminfo")?).ok_or("/proc/meminfo has no MemTotal")?;
    // A system without control groups has no limits either.
    let (groups, mounts) = (read("/proc/self/cgroup"), read("/proc/self/mountinfo"));
    let limit = cgroup_limit(&groups.unwrap_or_default(), &mounts.unwrap_or_default());
    Ok(limit.map_or(machine, |limit| limit.min(machine)))
}

/// Like [`total`], but assumes 4 GiB if the amount is unknown.
pub fn total_or_default() -> u64 {
    total().unwrap_or(4 << 30)
}

fn parse_mem_total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of the process's cgroups and their ancestors, given the contents of its
/// `cgroup` and `mountinfo` files.
fn cgroup_limit(groups: &str, mounts: &str) -> Option<u64> {
    let mounts: Vec<CgroupMount> = mounts.lines().filter_map(CgroupMount::parse).collect();
    let limits = groups.lines().flat_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, group) = (parts.next().unwrap_or_default(), parts.next());
        // cgroup v2 has a single hierarchy, which is listed without controllers.
        let file = match controllers {
            "" => "memory.max",
            _ if controllers.split(',').any(|one| one == "memory") => "memory.limit_in_bytes",
            _ => return Vec::new(),
        };
        let of = mounts.iter().filter(|mount| mount.file == file);
        of.flat_map(|mount| mount.limits(Path::new(group.unwrap_or("/")))).collect()
    });
    limits.min()
}

/// A mounted cgroup hierarchy.
struct CgroupMount {
    /// The cgroup at the mount point.
    root: PathBuf,
    point: PathBuf,
    /// The name of the file that holds a cgroup's memory limit.
    file: &'static str,
}

impl CgroupMount {
    fn parse(line: &str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut system = system.split(' ');
        let file = match (system.next()?, system.nth(1)?) {
            ("cgroup2", _) => "memory.max",
            ("cgroup", options) if options.split(',').any(|one| one == "memory") => {
                "memory.limit_in_bytes"
            }
            _ => return None,
        };
        let mut mount = mount.split(' ').skip(3);
        Some(Self { root: mount.next()?.into(), point: mount.next()?.into(), file })
    }

    /// The limits of a cgroup and its ancestors. A cgroup without the memory controller has none.
    fn limits(&self, group: &Path) -> Vec<u64> {
        // If the cgroup is outside the mounted subtree, as in a container, only the top is visible.
        let below = group.strip_prefix(&self.root).unwrap_or(Path::new(""));
        let group = self.point.join(below);
        let levels = group.ancestors().take_while(|level| level.starts_with(&self.point));
        let read = |level: &Path| std::fs::read_to_string(level.join(self.file)).ok();
        levels.filter_map(|level| read(level)?.trim().parse().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn this_machine_has_memory() {
        let text = std::fs::read_to_string("/proc/meminfo").unwrap();
        assert!((1 << 20..=parse_mem_total(&text).unwrap()).contains(&total().unwrap()));
        assert_eq!(parse_mem_total("MemFree: 1 kB\nMemTotal:       2048 kB\n"), Some(2 << 20));
    }
}
