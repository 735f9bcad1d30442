//! The cores and memory that a node derives from its cgroups, its affinity and its Slurm job.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use faasm_harness::{repository, require};
use faasm_testkit::commands::{binary, succeeds};

use super::{BOOTSTRAP, Resources, read, wait_for_start};

const MIB: u64 = 1 << 20;
const UNSHARE: [&str; 2] = ["--map-root-user", "--mount"];
/// Runs a command that sees the cgroups which the current directory describes.
const WITH_CGROUPS: &str = r#"
    mount --bind hierarchy /sys/fs/cgroup
    mount --bind cgroup /proc/$$/cgroup
    mount --bind mountinfo /proc/$$/mountinfo
    exec "$@""#;

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("{text}\n")).unwrap();
}

/// Starts a node through a command, and kills it.
fn resources_under(launcher: &mut Command) -> Resources {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("node.log");
    launcher.arg(binary()).args(BOOTSTRAP).arg("--data-dir").arg(dir.path().join("data"));
    let mut node = launcher.env_remove("FAASM_LOG").stderr(File::create(&log).unwrap()).spawn();
    let node = node.as_mut().expect("the launcher should be installed");
    let resources = wait_for_start(node, &log);
    node.kill().unwrap();
    node.wait().unwrap();
    resources
}

/// `files` are the contents of the process's `cgroup` and `mountinfo`, and of `hierarchy/`.
fn resources_in_cgroups(files: &[(&str, &str)]) -> Option<Resources> {
    let can_mount = Command::new("unshare").args(UNSHARE).arg("true").status().unwrap().success();
    if !require(can_mount, "this user cannot set up the test's namespaces") {
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        write(&dir.path().join(name), text);
    }
    let mut command = Command::new("unshare");
    command.current_dir(&dir).args(UNSHARE).args(["sh", "-ec", WITH_CGROUPS, "sh"]);
    Some(resources_under(&mut command))
}

#[test]
fn the_lowest_limits_of_nested_cgroups_apply_and_cores_are_rounded_down() {
    let Some(resources) = resources_in_cgroups(&[
        ("cgroup", "0::/job/step/task"),
        ("mountinfo", "30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw"),
        ("hierarchy/job/cpu.max", "150000 100000"),
        ("hierarchy/job/memory.max", &(900 * MIB).to_string()),
        ("hierarchy/job/step/cpu.max", "400000 100000"),
        ("hierarchy/job/step/memory.max", &(600 * MIB).to_string()),
        ("hierarchy/job/step/task/cgroup.controllers", "cpu memory"),
        ("hierarchy/job/step/task/cpu.max", "max 100000"),
        ("hierarchy/job/step/task/memory.max", "max"),
    ]) else {
        return;
    };
    assert_eq!(resources, Resources { cores: 1, memory_mib: 600 });
}

#[test]
fn a_container_with_cgroup_v1_and_half_a_core_has_one_core() {
    let mounts = "33 32 0:30 /pod/node /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                  34 32 0:31 /pod/node /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
    let Some(resources) = resources_in_cgroups(&[
        ("cgroup", "5:cpu,cpuacct:/pod/node\n4:memory:/pod/node\n0::/"),
        ("mountinfo", mounts),
        ("hierarchy/cpu/cpu.cfs_quota_us", "50000"),
        ("hierarchy/cpu/cpu.cfs_period_us", "100000"),
        ("hierarchy/memory/memory.limit_in_bytes", "9223372036854771712"),
        ("hierarchy/memory/memory.stat", &format!("hierarchical_memory_limit {}", 700 * MIB)),
    ]) else {
        return;
    };
    assert_eq!(resources, Resources { cores: 1, memory_mib: 700 });
}

/// A cpuset reaches a process as its affinity.
#[test]
fn a_node_has_only_the_cores_of_its_affinity() {
    let core = rustix::thread::sched_getcpu().to_string();
    assert_eq!(resources_under(Command::new("taskset").args(["--cpu-list", &core])).cores, 1);
}

/// The commands of a Slurm that has one machine, and enforces no limits.
const SLURM_COMMANDS: [(&str, &str); 3] = [
    ("scontrol", r#"if [ "$2" = hostnames ]; then echo host; else echo NodeAddr=127.0.0.1; fi"#),
    ("scancel", r#"kill -TERM "-$(cat step.pid)""#),
    (
        "srun",
        r#"while [ "${1#--}" != "$1" ]; do shift; done
        echo $$ > step.pid
        SLURM_NODEID=0 exec setsid "$@" 2> node.log"#,
    ),
];

fn resources_in_slurm_job(variables: &[(&str, &str)]) -> Resources {
    let dir = tempfile::tempdir().unwrap();
    for (name, script) in SLURM_COMMANDS {
        let path = dir.path().join(name);
        write(&path, &format!("#!/bin/sh\n{script}"));
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let mut command = Command::new("bash");
    command.arg(repository().join("cluster/slurm.sbatch")).arg("true").current_dir(&dir);
    command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()));
    command.env("HOME", dir.path()).env("FAASM_SCRATCH", dir.path()).env("FAASM", binary());
    command.env("FAASM_PORT", port.to_string());
    command.envs([("SLURM_JOB_ID", "7"), ("SLURM_JOB_NODELIST", "host")]);
    succeeds(command.envs(variables.iter().copied()));
    Resources::from_log(&read(&dir.path().join("node.log"))).expect("the node has started")
}

#[test]
fn a_slurm_job_stays_within_an_allocation_that_is_not_enforced() {
    let per_node = [("SLURM_CPUS_ON_NODE", "1"), ("SLURM_MEM_PER_NODE", "600")];
    assert_eq!(resources_in_slurm_job(&per_node), Resources { cores: 1, memory_mib: 600 });
    let per_core = [("SLURM_CPUS_ON_NODE", "2"), ("SLURM_MEM_PER_CPU", "350")];
    assert_eq!(resources_in_slurm_job(&per_core).memory_mib, 700);
    let all_memory = [("SLURM_CPUS_ON_NODE", "1"), ("SLURM_MEM_PER_NODE", "0")];
    assert!(resources_in_slurm_job(&all_memory).memory_mib > 700);
}
