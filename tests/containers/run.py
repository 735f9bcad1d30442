"""Runs the container image with the command lines, environments and probes of the manifests in cluster/.

usage: unshare --net --mount-proc --pid --kill-child python3 run.py ARCHIVE WORK_DIR {default,compose,kubernetes}"""

from __future__ import annotations

import dataclasses
import http.client
import json
import os
import re
import secrets
import shutil
import signal
import ssl
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml
from engine import Engine, Spec

ROOT = Path(__file__).resolve().parents[2]
TOKEN = f"faasm_{secrets.token_hex(32)}"
TIMEOUT_SECONDS = 120


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    began = time.monotonic()
    while not condition():
        assert time.monotonic() < began + TIMEOUT_SECONDS, f"timed out waiting until {what}"
        time.sleep(0.5)
    print(f"{time.monotonic() - began:5.1f} s until {what}", flush=True)


def faasm(engine: Engine, name: str, line: str, stdin: str = "") -> str | None:
    """Runs a command in a container, and returns its output if it succeeds."""
    done = engine.exec(name, ["faasm", *line.split()], stdin.encode())
    (engine.work / "last-command.log").write_text(f"{name}: faasm {line}\n{(done.stdout + done.stderr).decode()}")
    return done.stdout.decode() if done.returncode == 0 else None


def wait_for_cluster(engine: Engine, is_healthy: Callable[[str], bool], ids: set[str]) -> None:
    def is_complete(name: str) -> bool:
        nodes = json.loads(faasm(engine, name, "nodes --json") or '{"nodes": []}')["nodes"]
        voters = {node["node"] for node in nodes if node["voter"] and node["connected"] and node["session"]}
        return voters == ids and len(nodes) == len(ids)

    wait_until("the probes succeed", lambda: all(map(is_healthy, engine.running)))
    wait_until(f"{sorted(ids)} are connected voters", lambda: all(map(is_complete, engine.running)))


def exercise(engine: Engine, specs: list[Spec], is_healthy: Callable[[str], bool]) -> None:
    """Forms a cluster, changes the addresses of one node and of all, and loses the first node's volume."""
    first, second, third = specs
    ids = {"n1", "n2", "n3"}

    def check_value(spec: Spec) -> None:
        wait_until("the value is read", lambda: faasm(engine, spec.name, "state get admin/value") == "kept")

    engine.start(first)
    wait_until("the first node waits", lambda: "waiting for the cluster" in engine.log(first.name))
    assert not is_healthy(first.name)
    # As process 1, the node would ignore a signal for which it has no handler.
    engine.stop(first.name)
    for spec in (third, first, second):
        engine.start(spec)
    wait_for_cluster(engine, is_healthy, ids)
    assert Path(f"/proc/{engine.running[first.name].pid()}").stat().st_uid != 0
    wait_until("a value is stored", lambda: faasm(engine, third.name, "state put admin/value -", "kept") is not None)

    assert engine.stop(third.name) == 0
    engine.start(third)
    wait_for_cluster(engine, is_healthy, ids)

    for spec in specs:
        engine.stop(spec.name, signal.SIGKILL)
    for spec in specs:
        engine.start(spec)
    wait_for_cluster(engine, is_healthy, ids)
    check_value(second)

    engine.stop(first.name, signal.SIGKILL)
    shutil.rmtree(engine.volume(first.name))
    engine.start(first)
    wait_for_cluster(engine, is_healthy, {"n2", "n3", "n4"})
    check_value(first)
    # Clients use this name through a published or forwarded port.
    local = "functions --cluster https://localhost:7001 --ca /data/node/certs/ca.pem"
    wait_until("localhost is verified", lambda: faasm(engine, first.name, local) is not None)


def survive_disasters(engine: Engine, specs: list[Spec], is_healthy: Callable[[str], bool], recover: Spec) -> None:
    """Takes a backup, loses all volumes and restores it, and then recovers from the loss of two volumes."""
    name = specs[0].name

    def lose_volumes(lost: list[Spec]) -> None:
        for spec in specs:
            engine.stop(spec.name, signal.SIGKILL)
        for spec in lost:
            shutil.rmtree(engine.volume(spec.name))

    def start(ids: set[str]) -> None:
        for spec in specs:
            engine.start(spec)
        wait_for_cluster(engine, is_healthy, ids)

    wait_until("a secret is set", lambda: faasm(engine, name, "secret set admin/password", "secret") is not None)
    backup = engine.exec(name, ["faasm", "backup", "-"])
    assert backup.returncode == 0, backup.stderr
    lose_volumes(specs)
    start({"n1", "n2", "n3"})
    restored = engine.exec(name, ["faasm", "restore", "-"], backup.stdout)
    assert restored.returncode == 0, restored.stderr
    assert faasm(engine, name, "upgrade wait") is not None

    lose_volumes([spec for spec in specs if spec.name != recover.name])
    for option in ("--dry-run", "--yes"):
        engine.start(dataclasses.replace(recover, args=[arg.replace("--dry-run", option) for arg in recover.args]))
        assert engine.wait(recover.name) == 0
    (survivor,) = re.findall(r"Recovered: (n\d+)", engine.log(recover.name))
    start({survivor, "n4", "n5"})
    wait_until("the value is read", lambda: faasm(engine, name, "state get admin/value") == "kept")
    assert "password" in (faasm(engine, name, "secret ls") or "")


def default(engine: Engine) -> None:
    """The image's own command runs a one-node cluster."""
    for _ in range(2):
        engine.start(Spec("single", "single", [], {}))
        wait_until("the node has started", lambda: "node started" in engine.log("single"))
        wait_until("the node serves commands", lambda: faasm(engine, "single", "functions") is not None)
        assert b"same volume" in engine.exec("single", ["faasm", "backup", "-"]).stderr
        assert engine.stop("single") == 0


def compose(engine: Engine) -> None:
    def interpolate(text: str) -> str:
        return re.sub(r"\$\{(\w+):[-?](.*?)\}", lambda it: TOKEN if it[1] == "FAASM_TOKEN" else it[2], text)

    services = yaml.safe_load(interpolate((ROOT / "cluster/compose.yaml").read_text()))["services"]
    assert {service["image"] for service in services.values()} == {engine.image}
    for service in services.values():
        assert isinstance(service["cpus"], int), "a node does not use a fraction of a core"
        assert service["mem_limit"] == service["memswap_limit"]

    def is_healthy(name: str) -> bool:
        return engine.exec(name, services[name]["healthcheck"]["test"][1:]).returncode == 0

    exercise(engine, [Spec(name, name, it["command"], it["environment"]) for name, it in services.items()], is_healthy)


def kubernetes(engine: Engine) -> None:
    objects = {it["kind"]: it for it in yaml.safe_load_all((ROOT / "cluster/kubernetes.yaml").read_text())}
    stateful_set = objects["StatefulSet"]
    pod = stateful_set["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert container["image"] == engine.image
    limits = container["resources"]["limits"]
    assert container["resources"]["requests"] == limits, "a node sees only its limits"
    assert limits.keys() == {"cpu", "memory"}
    assert limits["cpu"].isdigit(), "a node does not use a fraction of a core"
    assert engine.config["User"] == "{runAsUser}:{runAsGroup}".format(**pod["securityContext"])
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    assert [mounts["data"]] == list(engine.config["Volumes"])
    files = {f"{mounts['options']}/{name}": text for name, text in objects["ConfigMap"]["data"].items()}
    files[f"{mounts['backup-key']}/backup.key"] = f"faasm-backup-key-{secrets.token_hex(32)}\n"
    scratch = [mounts[volume["name"]] for volume in pod["volumes"] if "emptyDir" in volume]

    def spec_of(container: dict[str, Any], name: str, host: str, address: str = "") -> Spec:
        fields = {"metadata.name": name, "metadata.namespace": "team", "status.podIP": address}
        env: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda it: env[it[1]], text)

        for variable in container["env"]:
            if "value" in variable:
                env[variable["name"]] = expand(variable["value"])
            elif field := variable["valueFrom"].get("fieldRef"):
                env[variable["name"]] = fields[field["fieldPath"]]
            else:
                env[variable["name"]] = TOKEN
        return Spec(name, host, [expand(arg) for arg in container["args"]], env, files, scratch)

    def spec(index: int) -> Spec:
        name = f"{stateful_set['metadata']['name']}-{index}"
        return spec_of(container, name, f"{name}.{stateful_set['spec']['serviceName']}.team.svc")

    def probe(name: str, kind: str) -> bool:
        request = container[kind]["httpGet"]
        assert request["scheme"] == "HTTPS"
        (port,) = (it["containerPort"] for it in container["ports"] if it["name"] == request["port"])
        # The kubelet does not verify certificates.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(engine.running[name].address, port, timeout=5, context=context)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == http.client.OK
        except OSError:
            return False
        finally:
            connection.close()

    def is_healthy(name: str) -> bool:
        return all(probe(name, kind) for kind in ("startupProbe", "livenessProbe", "readinessProbe"))

    specs = [spec(index) for index in range(stateful_set["spec"]["replicas"])]
    exercise(engine, specs, is_healthy)

    workers = yaml.safe_load((ROOT / "cluster/kubernetes-workers.yaml").read_text())["spec"]["template"]["spec"]
    (worker,) = workers["containers"]
    assert worker["image"] == engine.image
    engine.start(spec_of(worker, "worker", "worker", engine.next_address()))
    wait_until("the worker node is ready", lambda: is_healthy("worker"))
    nodes = json.loads(faasm(engine, specs[0].name, "nodes --json") or "")["nodes"]
    assert [node["worker"] for node in nodes] == [False, False, False, True]
    assert engine.stop("worker") == 0

    recovery = yaml.safe_load((ROOT / "cluster/kubernetes-recover.yaml").read_text())["spec"]
    (recover,) = recovery["containers"]
    assert (recover["image"], recovery["securityContext"]) == (engine.image, pod["securityContext"])
    # The survivor is not the first initial node, which must then join instead of creating a cluster.
    survive_disasters(engine, specs, is_healthy, Spec(specs[1].name, "recover", recover["args"], {}, {}, scratch))


def main() -> None:
    if os.getpid() != 1:
        sys.exit(__doc__)
    archive, work, scenario = sys.argv[1:]
    os.umask(0o022)
    engine = Engine(Path(archive), Path(work))
    try:
        {"default": default, "compose": compose, "kubernetes": kubernetes}[scenario](engine)
    except BaseException:
        for log in sorted(engine.work.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
        raise


if __name__ == "__main__":
    main()
