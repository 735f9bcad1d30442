"""Prepares web frameworks for the snapshot, and keeps the endpoint's prefix in the links that they cache."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The prefix for the requests of test clients. It is empty except while the application is imported.
_warm_up_prefix = ""
# The prefix of the URLs that Django has cached, if it is known.
_django_prefix: str | None = None


def before_import() -> None:
    """Makes the requests with which an application warms up look like those that it will serve."""
    global _warm_up_prefix
    _warm_up_prefix = os.environ.get("SCRIPT_NAME", "")


def after_import() -> None:
    """Loads what a framework would otherwise load in every request."""
    global _warm_up_prefix, _django_prefix
    prefix, _warm_up_prefix, _django_prefix = _warm_up_prefix, "", None
    if _load_django():
        _set_django_prefix(prefix)
        # A snapshot cannot hold an open database. Django reconnects on demand.
        sys.modules["django.db"].connections.close_all()


def before_request(prefix: str) -> None:
    """An endpoint with a domain can also be reached by its path, so the prefix depends on the request."""
    if _django_prefix is not None and _django_prefix != prefix:
        _set_django_prefix(prefix)


def patch_flask_testing(testing: Any) -> None:
    """Gives the prefix to `test_client` and `test_request_context`, unless the application chooses another."""
    original = testing.EnvironBuilder.__init__

    def initialize(self: Any, *args: Any, **options: Any) -> None:
        original(self, *args, **options)
        if _warm_up_prefix and not self.script_root and not options.get("base_url"):
            self.script_root, self.path = _warm_up_prefix, _below_prefix(self.path)

    testing.EnvironBuilder.__init__ = initialize


def patch_django_testing(client: Any) -> None:
    """Does the same for `django.test.Client`."""
    original = client.ClientHandler.__call__

    def call(self: Any, environ: dict[str, Any]) -> Any:
        if _warm_up_prefix and _load_django():
            environ["SCRIPT_NAME"] = environ.get("SCRIPT_NAME") or _warm_up_prefix
            environ["PATH_INFO"] = _below_prefix(environ["PATH_INFO"])
            _set_django_prefix(environ["SCRIPT_NAME"])
        return original(self, environ)

    client.ClientHandler.__call__ = call


def _below_prefix(path: str) -> str:
    """Removes the prefix from a path that the application generated, such as the target of a redirect."""
    return path.removeprefix(_warm_up_prefix) if path.startswith(f"{_warm_up_prefix}/") else path


def _load_django() -> bool:
    """Loads Django's routes and template engines. Returns False if it does not serve this application's requests."""
    if "django.core.handlers.base" not in sys.modules or not sys.modules["django.apps"].apps.ready:
        return False
    # This precedes setting the prefix, because routes such as `static(settings.MEDIA_URL)` must not include it.
    if getattr(sys.modules["django.conf"].settings, "ROOT_URLCONF", None):
        _ = sys.modules["django.urls"].get_resolver().reverse_dict
    __import__("django.template").template.engines.all()
    return True


def _set_django_prefix(prefix: str) -> None:
    """Django adds the prefix to STATIC_URL and MEDIA_URL only on their first use, and its storages copy them."""
    global _django_prefix
    _django_prefix = prefix
    settings = sys.modules["django.conf"].settings
    forced = settings.FORCE_SCRIPT_NAME
    sys.modules["django.urls"].set_script_prefix(prefix if forced is None else forced)
    handler = getattr(sys.modules.get("django.core.files.storage"), "storages", None)
    for name in ("STATIC_URL", "MEDIA_URL"):
        old = vars(settings).pop(name, None)
        for storage in getattr(handler, "_storages", {}).values():
            for attribute in ("_base_url", "base_url"):
                if old is not None and vars(storage).get(attribute) == old:
                    setattr(storage, attribute, getattr(settings, name))
