"""Who somebody is here, by what the provider claims of them. Pure."""

from __future__ import annotations

from typing import Any

from titan.api.sign_in import AdmitPerson, Grant, Provider
from titan.errors import AccessDenied
from titan.security.permissions import ROLES


def person_of(claims: dict[str, Any], provider: Provider) -> AdmitPerson:
    """Raises `AccessDenied` when the claims name nobody."""
    name = claims.get(provider.name_claim)
    if not isinstance(name, str) or not name:
        raise AccessDenied(
            f"the identity provider did not return the {provider.name_claim} claim",
            hint="enable that claim for this client, or use titan sign-in set --name-claim",
        )
    if provider.name_claim == "email" and _text(claims.get("email_verified")) != "true":
        raise AccessDenied(
            f"the provider has not verified the address {name}",
            hint="verify it there, or identify users by another claim: titan sign-in set --name-claim",
        )
    subject = f"{provider.issuer} {claims['sub']}"
    return AdmitPerson(subject=subject, name=name, role=_role(claims, provider.grants))


def _role(claims: dict[str, Any], grants: tuple[Grant, ...]) -> str:
    """The highest that any grant gives; "" when none does."""
    given = {grant.role for grant in grants if not grant.claim or _has(claims, grant)}
    return next((role for role in reversed(ROLES) if role in given), "")


def _has(claims: dict[str, Any], grant: Grant) -> bool:
    found: Any = claims
    for part in [grant.claim] if grant.claim in claims else grant.claim.split("."):
        found = found.get(part) if isinstance(found, dict) else None
    return grant.value in (found if isinstance(found, list) else [_text(found)])


def _text(value: Any) -> Any:
    return str(value).lower() if isinstance(value, bool) else value
