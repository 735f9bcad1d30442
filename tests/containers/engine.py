"""A minimal container engine: runs an unpacked image in namespaces, on a private network with a shared hosts file.

The caller must already be in network, mount and PID namespaces of its own."""

from __future__ import annotations

import dataclasses
import json
import os
import signal
import subprocess
from pathlib import Path

PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
# Sets up the root file system ($1), with the hosts file $2 and pairs of source and target up to `--`.
MOUNTS = """
root=$1; mount --bind "$root" "$root"; mount --bind "$2" "$root/etc/hosts"; shift 2
while [ "$1" != -- ]; do mount --bind "$1" "$root$2"; shift 2; done; shift
mount -t proc proc "$root/proc"
for device in null urandom; do mount --bind /dev/$device "$root/dev/$device"; done
mount -o remount,bind,ro "$root"
exec "$@"
"""


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@dataclasses.dataclass
class Spec:
    """What a manifest says about one container."""

    name: str
    host: str
    args: list[str]
    env: dict[str, str]
    # The contents of read-only files, by path.
    files: dict[str, str] = dataclasses.field(default_factory=dict)
    # Writable directories that are empty at every start.
    scratch: list[str] = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Container:
    spec: Spec
    address: str
    namespace: str
    process: subprocess.Popen[bytes]

    def pid(self) -> int:
        """The first process of the container, which `unshare` has forked."""
        return int(run("pgrep", "-P", str(self.process.pid)))


class Engine:
    def __init__(self, archive: Path, work: Path) -> None:
        self.work = work
        (work / "layout").mkdir()
        run("tar", "-xf", archive, "-C", work / "layout")
        manifest = json.loads((work / "layout/manifest.json").read_text())[0]
        self.image = manifest["RepoTags"][0]
        self.config = json.loads((work / "layout" / manifest["Config"]).read_text())["config"]
        run("umoci", "unpack", "--image", f"{work}/layout:{self.image.split(':')[1]}", work / "bundle")
        self.root = work / "bundle/rootfs"
        for directory in ("proc", "dev"):
            (self.root / directory).mkdir()
        for file in ("etc/hosts", "dev/null", "dev/urandom"):
            (self.root / file).touch()
        self.hosts = work / "hosts"
        self.running: dict[str, Container] = {}
        self.starts = 0
        self.publish_names()
        run("mount", "-t", "tmpfs", "run", "/run")
        run("ip", "link", "add", "bridge0", "type", "bridge")
        run("ip", "address", "add", "10.88.0.1/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")

    def publish_names(self) -> None:
        """Rewrites the hosts file in place, so that the running containers see the change."""
        lines = [f"{it.address} {it.spec.host}\n" for it in self.running.values()]
        self.hosts.write_text("".join(["127.0.0.1 localhost\n", *lines]))
        self.hosts.chmod(0o644)

    def volume(self, name: str) -> Path:
        return self.work / f"{name}.volume"

    def log(self, name: str) -> str:
        return (self.work / f"{name}.log").read_text()

    def as_user(self, spec: Spec, command: list[str]) -> list[str]:
        env = [*self.config["Env"], *(f"{name}={value}" for name, value in spec.env.items())]
        chroot = ["/usr/sbin/chroot", f"--userspec={self.config['User']}", "--groups=", str(self.root)]
        return ["setpriv", "--no-new-privs", "env", "-i", *env, *chroot, *command]

    def next_address(self) -> str:
        return f"10.88.0.{self.starts + 2}"

    def start(self, spec: Spec) -> None:
        """Starts a container at an address that none has had before."""
        address = self.next_address()
        self.starts += 1
        namespace = f"c{self.starts}"
        run("ip", "netns", "add", namespace)
        run("ip", "link", "add", namespace, "type", "veth", "peer", "name", "eth0", "netns", namespace)
        run("ip", "link", "set", namespace, "master", "bridge0", "up")
        run("ip", "-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", namespace, "link", "set", link, "up")
        (mount_point,) = self.config["Volumes"]
        if not self.volume(spec.name).exists():
            run("cp", "-a", f"{self.root}{mount_point}", self.volume(spec.name))
        mounts = [str(self.volume(spec.name)), mount_point]
        for index, path in enumerate(spec.scratch):
            source = self.work / f"{namespace}.scratch{index}"
            source.mkdir()
            source.chmod(0o777)
            mounts += [str(source), path]
        for path, text in spec.files.items():
            source, target = self.work / Path(path).name, Path(f"{self.root}{path}")
            source.write_text(text)
            target.parent.mkdir(exist_ok=True)
            target.touch()
            mounts += [str(source), path]
        command = ["nsenter", f"--net=/run/netns/{namespace}", "unshare", "--mount", "--pid", "--kill-child"]
        command += ["sh", "-ec", MOUNTS, "sh", str(self.root), str(self.hosts), *mounts, "--"]
        command += self.as_user(spec, self.config["Entrypoint"] + (spec.args or self.config["Cmd"]))
        log_path = self.work / f"{spec.name}.log"
        if log_path.exists():
            # The logs of all starts are searched for panics.
            log_path.rename(self.work / f"{spec.name}.before-{namespace}.log")
        with log_path.open("w") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={"PATH": PATH})
        self.running[spec.name] = Container(spec, address, namespace, process)
        self.publish_names()

    def stop(self, name: str, how: signal.Signals = signal.SIGTERM) -> int:
        """Signals a container's first process, and returns its exit status."""
        os.kill(self.running[name].pid(), how)
        return self.wait(name)

    def wait(self, name: str) -> int:
        """Waits until a container exits, and returns its exit status."""
        container = self.running.pop(name)
        status = container.process.wait(timeout=45)
        run("ip", "netns", "delete", container.namespace)
        self.publish_names()
        return status

    def exec(self, name: str, command: list[str], stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        """Like `docker exec`."""
        container = self.running[name]
        enter = ["nsenter", "--target", str(container.pid()), "--net", "--mount", "--pid"]
        command = enter + self.as_user(container.spec, command)
        return subprocess.run(command, check=False, input=stdin, capture_output=True, timeout=120)
