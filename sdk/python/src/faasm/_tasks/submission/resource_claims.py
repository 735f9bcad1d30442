"""Compares the `resources=` of a task or an actor with what the nodes and the driver have declared."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..._session import INSIDE
from ...errors import InvalidArgumentError
from ..protocol import DeclaredResource, ResourceClaim


def claims_of(wanted: Mapping[str, int], declared: Mapping[str, DeclaredResource]) -> tuple[ResourceClaim, ...]:
    """Returns the claims of the wanted resources that are declared. It raises if one could never be granted."""
    claims = tuple(ResourceClaim(name, amount, declared[name]) for name, amount in wanted.items() if name in declared)
    for claim in claims:
        if claim.amount > claim.resource.capacity:
            raise InvalidArgumentError(
                f"resources= asks for {claim.amount / 1000:g} of {claim.name!r}, "
                f"but only {claim.resource.capacity / 1000:g} is declared"
            )
    return claims


def warnings_about(backend: Any, wanted: Mapping[str, int], declared: Mapping[str, DeclaredResource]) -> list[str]:
    """Says where the resources do less than in Ray."""
    texts = []
    for name in wanted:
        if name not in declared:
            texts.append(
                f"the resource {name!r} is not declared, so it limits nothing; "
                f"declare it with faasm.init(resources={{{name!r}: N}}), or in the setting `resources` of a node"
            )
        elif INSIDE or name in backend.own_resources:
            continue
        elif not backend.capacity().named_resources[name].is_on_every_node:
            texts.append(f"the resource {name!r} limits concurrency, but calls also run on the nodes that lack it")
    return texts
