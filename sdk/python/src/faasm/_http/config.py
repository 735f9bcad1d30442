"""Selects a cluster by the rules of `src/cli/connection/`.

In order of precedence: arguments, the environment, the current named cluster, the local cluster.
"""

from __future__ import annotations

import ipaddress
import os
import re
from dataclasses import dataclass, field, replace
from pathlib import Path

from ..errors import InvalidArgumentError, UnavailableError
from .user_files import read_token, read_toml, resolve_token

NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9_.-]{0,63}")

_KEY_ALIASES = {"cluster": "url", "urls": "url", "data-dir": "data_dir", "token-file": "token_file"}
_KEYS = {"url", "data_dir", "ca", "token", "token_file"}


@dataclass(frozen=True)
class Selection:
    """The equivalents of `--cluster`, `--data-dir`, `--token` and `--ca`."""

    cluster: str | None = None
    data_dir: Path | None = None
    token: str | None = field(default=None, repr=False)
    ca: Path | None = None


@dataclass(frozen=True)
class Target:
    """How to reach a cluster. `cluster_id` is the expected id, if it is known."""

    urls: tuple[str, ...]
    token: str | None = field(default=None, repr=False)
    ca: Path | None = None
    cluster_id: str | None = None


def resolve(given: Selection) -> Selection:
    """Completes a selection. With neither `cluster` nor `data_dir`, it means the default local cluster."""
    inherited = _variable("FAASM_CLUSTER")
    cluster = given.cluster or (None if given.data_dir else inherited)
    data_dir = given.data_dir or _path(os.environ.get("FAASM_DATA_DIR"))
    is_named = bool(NAME.fullmatch(cluster)) if cluster else not data_dir
    # The environment's credentials belong to the cluster that the environment names.
    if not inherited or inherited == cluster or (cluster and not is_named):
        token, ca = _variable("FAASM_TOKEN"), _path(_variable("FAASM_CA"))
        given = replace(given, token=given.token or token, ca=given.ca or ca)
    if is_named:
        return _resolve_name(cluster, given)
    return replace(given, cluster=cluster and _url_list(cluster), data_dir=data_dir)


def default_data_dir() -> Path:
    """Returns the directory of the default local cluster."""
    return _path(os.environ.get("FAASM_DATA_DIR")) or Path.home() / ".local/share/faasm"


def target(selection: Selection) -> Target:
    """Reads the addresses and credentials of a resolved selection."""
    token = selection.token and resolve_token(selection.token)
    ca = selection.ca and selection.ca.absolute()
    if selection.cluster:
        return Target(tuple(selection.cluster.split(",")), token, ca)
    directory = (selection.data_dir or default_data_dir()).absolute()
    if not (directory / "cluster.toml").exists():
        raise UnavailableError(
            f"no cluster found in {directory}; start one with `faasm cluster up`, or pass the address "
            "of another to faasm.init()"
        )
    config = read_toml(directory / "cluster.toml")
    options = read_toml(directory / "options.toml") if (directory / "options.toml").exists() else {}
    try:
        gateway = options.get("gateway", {})
        # A standalone node leaves the file `https`, because its settings are elsewhere.
        is_tls = gateway.get("tls") or gateway.get("tls_cert") or (directory / "https").exists()
        scheme = "https://" if is_tls else ""
        urls = tuple(base_url(scheme + node["http"]) for node in config["nodes"])
    except (AttributeError, KeyError, TypeError):
        raise InvalidArgumentError(f"{directory / 'cluster.toml'} must list nodes with `http` addresses") from None
    if not token and (directory / "admin.token").exists():
        token = read_token(directory / "admin.token")
    ca = ca or next((path for name in ("ca", "certs") if (path := directory / name / "ca.pem").exists()), None)
    return Target(urls, token, ca, config.get("id"))


def base_url(address: str) -> str:
    """Converts `HOST:PORT` to a URL. As on nodes, loopback addresses use HTTP and all others HTTPS."""
    address = address.strip()
    if "://" not in address:
        host = address.rpartition(":")[0] or address
        address = f"{'http' if is_loopback(host.strip('[]')) else 'https'}://{address}"
    return address.rstrip("/")


def _url_list(addresses: str) -> str:
    """Converts each address in a comma-separated list to a URL, and drops repeated ones."""
    return ",".join(dict.fromkeys(map(base_url, addresses.strip().rstrip(",").split(","))))


def is_loopback(host: str) -> bool:
    """Whether a host name or IP address denotes this machine."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def _resolve_name(name: str | None, given: Selection) -> Selection:
    directory = Path(os.environ.get("XDG_CONFIG_HOME", ""))
    path = (directory if directory.is_absolute() else Path.home() / ".config") / "faasm/config.toml"
    saved = _saved_cluster(path, name)
    paths = {
        key: path.parent / re.sub("^~(?=/|$)", lambda _: str(Path.home()), saved[key])
        for key in ("data_dir", "ca", "token_file")
        if key in saved
    }
    token = given.token or saved.get("token")
    if not token and "token_file" in paths:
        token = read_token(paths["token_file"])
    url = _url_list(saved["url"]) if "url" in saved else None
    return Selection(url, paths.get("data_dir"), token, given.ca or paths.get("ca"))


def _saved_cluster(path: Path, name: str | None) -> dict[str, str]:
    """Returns the table of a named cluster, or of the current one. That of `local` may be empty."""
    config = read_toml(path) if path.exists() else {}
    name = name or config.get("current", "local")
    clusters = config.get("clusters", {})
    if set(config) - {"current", "clusters"} or not isinstance(name, str) or not isinstance(clusters, dict):
        raise InvalidArgumentError(f"{path} may only contain `current = NAME` and [clusters.NAME] tables")
    if name not in clusters:
        name = next((known for known in sorted(clusters) if known.lower() == name.lower()), name)
    if name not in clusters:
        if name.lower() == "local":
            return {}
        available = ", ".join(sorted({*clusters, "local"}))
        raise InvalidArgumentError(f"no cluster named {name} in {path} (available: {available}); see `faasm use`")
    table = clusters[name] if isinstance(clusters[name], dict) else {}
    saved = {_KEY_ALIASES.get(key, key): value for key, value in table.items()}
    if isinstance(saved.get("url"), list) and all(isinstance(url, str) for url in saved["url"]):
        saved["url"] = ",".join(saved["url"])
    for key, value in saved.items():
        if key not in _KEYS or not isinstance(value, str):
            raise InvalidArgumentError(f"{path}: [clusters.{name}] has an unknown or invalid key `{key}`")
    if ("url" in saved) == ("data_dir" in saved):
        raise InvalidArgumentError(f"{path}: [clusters.{name}] must have exactly one of `url` and `data_dir`")
    return saved


def _variable(name: str) -> str | None:
    return os.environ.get(name, "").strip() or None


def _path(text: str | None) -> Path | None:
    return Path(text) if text else None
