"""One check for each feature that an earlier release lacks.

A check goes through n1, which runs the new build. It stops at its first error, so each gate needs
its own check. Calls of guests are pinned to n1 and to n3, which is upgraded last.
"""

import http.client
import json
import sys
import urllib.parse
import uuid
from collections.abc import Callable
from contextlib import closing
from functools import partial

from builds import REPO
from checks import TIMEOUT_S, TestError, expect, wait_for
from modules import FUNCTION, GUESTS, TWO_MEMORIES
from nodes import ANY_PORTS, NODES, checked
from trial import FUNCTIONS, JOB, Feature, Trial

FEATURES: list[Feature] = []
HINTS = "batch=b&memory_estimate=1MiB&near=key&policy=spread"
IMPORTS = ("pid", "blas", "object", "hint", "cpus", "actor")
HOSTS = ("n1", "n3")
PROTOCOL_0_4 = 13
PROTOCOL_0_5 = 14
# Maps a file, changes the mapping and deletes the file. The second line prints from both parts.
MAP_FILE = "make mapped 1024 1; map 0 0 1024 mapped; fill 0 8 4 1; remove mapped"
READ_MAPPING = "number 0 0 0; number 0 8 0"
MAPPED_NUMBERS = b"7806831264735756413\n72340172838076673\n"


def feature(*variants: str, language: str | None = None) -> Callable[[Callable[..., None]], None]:
    """Registers a check, or one for each value of its argument `variant`."""

    def register(check: Callable[..., None]) -> None:
        for variant in variants:
            name = f"{check.__name__}({variant})"
            FEATURES.append(Feature(name, partial(check, variant=variant), language))
        if not variants:
            FEATURES.append(Feature(check.__name__, check, language))

    return register


def expect_output(trial: Trial, call: str, output: bytes) -> None:
    record = trial.cluster.json("GET", f"/v1/calls/{call}?wait=100s")
    if record.get("result") != 0:
        raise TestError(f"call {call} did not succeed: {record}")
    expect(trial.cluster.send("GET", f"/v1/calls/{call}/output"), output)


def fetch(url: str) -> bytes:
    parts = urllib.parse.urlsplit(url)
    with closing(http.client.HTTPConnection(parts.netloc, timeout=TIMEOUT_S)) as connection:
        connection.request("GET", parts.path, headers={"X-Forwarded-For": "192.0.2.1"})
        response = connection.getresponse()
        return checked(url, response.status, response.read())


@feature("cpus=0.5", "reserve_memory=1MiB")
def upload_option(trial: Trial, variant: str) -> None:
    trial.upload(f"reserved?{variant}", FUNCTION)
    trial.keep(variant, lambda: expect(trial.invoke("reserved/invoke?node=n3", b"hi"), b"hi"))


@feature("cpus=0.5", "reserve_memory=1MiB", HINTS)
def call_option(trial: Trial, variant: str) -> None:
    path = f"/v1/functions/load/echo/invoke?node=n3&{variant}"
    call = trial.cluster.json("POST", f"{path}&async", b"hi")["call"]
    trial.keep(f"call with {variant}", lambda: expect_output(trial, call, b"hi"))


@feature("cpus=0.5", HINTS)
def schedule_option(trial: Trial, variant: str) -> None:
    path = f"/v1/schedules/load/{variant.partition('=')[0]}"
    trial.cluster.send("PUT", f"{path}?function=echo&cron=@yearly&{variant}", b"hi")
    trial.keep(
        path, lambda: expect_output(trial, trial.cluster.json("POST", f"{path}/run")["call"], b"hi")
    )


@feature()
def objects(trial: Trial) -> None:
    session, data = f"/v1/object-sessions/trial/{uuid.uuid4().hex}", b"object" * 200_000
    reference = trial.cluster.json("POST", f"{session}/objects", data)["object"]
    trial.cluster.send("PUT", session)
    expect(trial.cluster.send("GET", f"/v1/objects/trial/{reference}", node="n3"), data)
    trial.cluster.send("DELETE", session)


@feature("durable", "volatile", language="c")
def actors(trial: Trial, variant: str) -> None:
    trial.upload(f"{variant}?actor={variant}", trial.modules["counter"])
    replies = [trial.invoke(f"{variant}/invoke?actor=a", node=node) for node in NODES]
    expect(replies, [b"1", b"2", b"3"])
    trial.faasm("actors", "rm", f"trial/{variant}", "a")


@feature("retry", "discard", "export", language="c")
def actor_maintenance(trial: Trial, variant: str) -> None:
    function = f"maintained-{variant}-{trial.round}"
    trial.upload(f"{function}?actor=durable", trial.modules["counter"])
    expect(trial.invoke(f"{function}/invoke?actor=a", node="n3"), b"1")
    path = f"/v1/actors/trial/{function}"
    if variant == "export":
        saved = trial.cluster.send("POST", f"{path}/export?actor=a")
        trial.cluster.send("POST", f"{path}/import?actor=b", saved)
        expect(trial.invoke(f"{function}/invoke?actor=b"), b"2")
    else:
        trial.cluster.send("POST", f"{path}/failed/{variant}?actor=a")
    trial.faasm("delete", f"trial/{function}", "--with-actors")


@feature(language="c")
def failed_messages(trial: Trial) -> None:
    trial.upload("failing?actor=durable", trial.modules["counter"])
    trial.invoke("failing/invoke?actor=a", node="n3")
    trial.cluster.send("GET", "/v1/actors/trial/failing/failed?actor=a")


@feature(*HOSTS, language="c")
def sanitizer(trial: Trial, variant: str) -> None:
    trial.upload("sanitized?output=stdout", trial.modules["sanitized"])
    commands = urllib.parse.quote(f"{MAP_FILE}; {READ_MAPPING}")
    expect(trial.invoke(f"sanitized/invoke?node={variant}&arg={commands}"), MAPPED_NUMBERS)


@feature(*HOSTS, language="c")
def mapped_file(trial: Trial, variant: str) -> None:
    trial.upload("mapping?output=stdout", trial.modules["mappings"])
    commands = urllib.parse.quote(f"{MAP_FILE}; {READ_MAPPING}")
    expect(trial.invoke(f"mapping/invoke?node={variant}&arg={commands}"), MAPPED_NUMBERS)


@feature(language="c")
def mapping_of_actor(trial: Trial) -> None:
    """The stored actor must be readable after the rollback."""
    target = f"mapper/invoke?actor={trial.round}"
    trial.upload("mapper?actor=durable&output=stdout&if_changed", trial.modules["mappings"])
    trial.invoke(target, MAP_FILE.encode())
    trial.keep(target, lambda: expect(trial.invoke(target, READ_MAPPING.encode()), MAPPED_NUMBERS))


@feature(language="c")
def lp64_job(trial: Trial) -> None:
    trial.upload("lp64-job", trial.modules["job-lp64"])
    expect(trial.invoke(f"lp64-{JOB}"), b"ok")


@feature(*HOSTS, language="c")
def lp64_actor(trial: Trial, variant: str) -> None:
    name = f"lp64-{variant}-{trial.round}"
    trial.upload(f"{name}?actor=durable&pin={variant}", trial.modules["counter-lp64"])
    expect(trial.invoke(f"{name}/invoke?actor=a"), b"1")


@feature("stack?", "profile?duration=100ms")
def inspection(trial: Trial, variant: str) -> None:
    """The response must name the nodes that cannot be inspected."""
    old = trial.nodes_before(PROTOCOL_0_5)
    path = f"/v1/functions/load/echo/{variant}"
    wait_for(
        f"only {old} to be silent",
        lambda: sorted(trial.cluster.json("GET", path)["silent"]) == old,
    )


@feature()
def worker_node(trial: Trial) -> None:
    cluster, name = trial.cluster, f"worker-{trial.round}"
    token = trial.faasm("nodes", "token", "--worker")
    join = ("--join", cluster.addresses["n1"], "--token", token)
    process = cluster.spawn(name, trial.new, *join, *ANY_PORTS)

    def workers() -> list[str]:
        if process.poll() is not None:
            raise TestError(f"the worker node did not start: {cluster.last_log_line(name)}")
        nodes = cluster.json("GET", "/v1/nodes")["nodes"]
        return [node["node"] for node in nodes if node.get("worker") and node["session"]]

    try:
        wait_for("the worker node to join", lambda: bool(workers()))
        (worker,) = workers()
        trial.upload("on-worker", FUNCTION)
        expect(trial.invoke(f"on-worker/invoke?node={worker}", b"hi"), b"hi")
        trial.faasm("nodes", "remove", worker)
    finally:
        process.kill()


@feature()
def actor_listing(trial: Trial) -> None:
    expect(trial.cluster.json("GET", "/v1/actors?user=load")["actors"], [])


@feature(*(f"{name}@{node}" for name in IMPORTS for node in HOSTS), language="c")
def guest(trial: Trial, variant: str) -> None:
    name, node = variant.split("@")
    trial.upload("imports?keep_settings&if_changed", trial.modules["imports"])
    # The command's error includes the log, which has the reason for a failure.
    expect(trial.faasm("invoke", "trial/imports", "--node", node, "--", name), "ok")


@feature(language="c")
def snapshot(trial: Trial) -> None:
    trial.upload("snapshot?snapshot", trial.modules["imports"])
    trial.keep("snapshot", lambda: expect(trial.invoke("snapshot/invoke?arg=blas&node=n3"), b"ok"))


@feature(*HOSTS)
def several_memories(trial: Trial, variant: str) -> None:
    trial.upload("memories", TWO_MEMORIES)
    trial.invoke(f"memories/invoke?node={variant}")


@feature(language="c")
def job_retries(trial: Trial) -> None:
    expect_output(
        trial, trial.cluster.json("POST", f"{FUNCTIONS}/{JOB}&async&retries=1")["call"], b"ok"
    )


@feature(language="c")
def checkpoints(trial: Trial) -> None:
    cluster, key = trial.cluster, f"resumed-{trial.round}"
    call = cluster.json("POST", f"{FUNCTIONS}/{JOB}&async&checkpoint_every=1s&arg={key}")["call"]
    path = f"/v1/calls/{call}"
    wait_for(
        "a checkpoint",
        lambda: bool((cluster.json("GET", path).get("checkpoints") or {}).get("last")),
    )
    expect(cluster.json("POST", f"{path}/suspend")["checkpoints"]["suspended"], True)
    cluster.send("PUT", f"/v1/state/trial/{key}", b"1")
    cluster.send("POST", f"{path}/resume")
    expect_output(trial, call, b"ok")


@feature("checkpoint_anywhere", "timeout=3d", "queue", language="c")
def job_option(trial: Trial, variant: str) -> None:
    call = trial.cluster.json("POST", f"{FUNCTIONS}/{JOB}&async&{variant}")["call"]
    expect_output(trial, call, b"ok")


@feature(language="c")
def kept_checkpoint(trial: Trial) -> None:
    cluster, key = trial.cluster, f"continued-{trial.round}"
    call = cluster.json("POST", f"{FUNCTIONS}/{JOB}&async&checkpoint_every=1s&arg={key}")["call"]
    path = f"/v1/calls/{call}"
    try:
        wait_for(
            "a checkpoint",
            lambda: bool((cluster.json("GET", path).get("checkpoints") or {}).get("last")),
        )
        cluster.send("DELETE", f"{path}?sigterm&keep_checkpoint")
    finally:
        cluster.send("PUT", f"/v1/state/trial/{key}", b"1")
    expect(cluster.json("GET", f"{path}?wait=100s")["checkpoints"]["kept"], True)
    expect_output(trial, cluster.json("POST", f"{path}/continue")["call"], b"ok")


@feature("cancel", "finish", language="c")
def endpoint(trial: Trial, variant: str) -> None:
    trial.upload(f"{variant}?http&public&pin=n3&on_disconnect={variant}", trial.modules["imports"])

    def url() -> str:
        return trial.cluster.json("GET", f"{FUNCTIONS}/{variant}")["url"]

    expect(fetch(url()), b"192.0.2.1")
    fetch(urllib.parse.urljoin(url(), "/readyz"))
    # The previous release does not trust proxies.
    trial.keep(
        f"endpoint {variant}", lambda: expect(fetch(url()) in (b"192.0.2.1", b"127.0.0.1"), True)
    )


@feature()
def retained_modules(trial: Trial) -> None:
    """The nodes must agree on the retained versions, whichever rule applies."""
    name = f"versions-{trial.round}"
    trial.upload(name, FUNCTION + b"\0\2\1a")  # A custom section makes it another module.
    trial.upload(name, FUNCTION)
    for instances in range(1, 11):
        trial.cluster.send("PATCH", f"{FUNCTIONS}/{name}?instances={instances}")

    def count(node: str) -> int:
        return len(
            json.loads(trial.cluster.send("GET", f"{FUNCTIONS}/{name}/versions", node=node))[
                "versions"
            ]
        )

    retained = 11 if trial.is_finalized else count("n1")
    trial.keep(name, lambda: expect({count(node) for node in NODES}, {retained}))


@feature("nodes/demand", "function-activity")
def report(trial: Trial, variant: str) -> None:
    """A report must name the nodes whose figures it lacks. A busy node may miss one request."""
    old = trial.nodes_before(PROTOCOL_0_4)
    wait_for(
        f"only {old} to be silent",
        lambda: sorted(trial.cluster.json("GET", f"/v1/{variant}")["silent"]) == old,
    )


@feature()
def redundancy(trial: Trial) -> None:
    wait_for(
        "redundancy", lambda: trial.cluster.json("GET", "/v1/nodes/redundancy")["can_lose_node"]
    )


@feature()
def replica_count(trial: Trial) -> None:
    trial.faasm("nodes", "replicas", "3")
    expect(trial.cluster.json("GET", "/v1/nodes/replicas")["replicas"], 3)


@feature("nodes", "ps", "logs --failed load/echo", "gc", "shards verify")
def command(trial: Trial, variant: str) -> None:
    trial.faasm(*variant.split())


@feature()
def links(trial: Trial) -> None:
    """This needs only two new nodes, so its error must not recommend the irreversible step."""
    path = "/v1/nodes/1/measure?to=3"
    if "n3" in trial.nodes_before(PROTOCOL_0_4):
        expect(
            b"cannot measure links; upgrade it" in trial.cluster.request("n1", "POST", path)[1],
            True,
        )
    else:
        expect(trial.cluster.json("POST", path)["bytes_per_second"] > 0, True)


@feature()
def user_removal(trial: Trial) -> None:
    def check() -> None:
        trial.cluster.send("PUT", "/v1/users/removed")
        expect(trial.cluster.request("n3", "GET", "/v1/state/removed/key")[0], 404)
        trial.cluster.send("PUT", "/v1/state/removed/key", b"hi")
        trial.cluster.send("DELETE", "/v1/users/removed")

    trial.keep("user", check)


@feature()
def backup(trial: Trial) -> None:
    file = str(trial.cluster.root / "backup")
    trial.faasm("backup", file)
    trial.cluster.faasm(trial.new if trial.is_finalized else trial.old, "restore", file, "--verify")


@feature("results", "actors", "named_actors", "reservations", "cancellation", language="python")
def python(trial: Trial, variant: str) -> None:
    driver = [sys.executable, "-B", str(GUESTS / "driver.py"), variant]
    trial.cluster.run(trial.new, "env", f"PYTHONPATH={REPO}/sdk/python/src", *driver)
