"""Seals private files and variables for clients, and opens them for the orders to workers.

The key is in the key ring, so a majority of masters and the backups have it. Rotating the secrets keeps it:
what it has sealed is part of bundles and declarations, which never change.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from titan.errors import LimitExceeded, UserError
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE, Digest
from titan.limits import SEALED_AT_ONCE_MAX, SEALED_BYTES_MAX
from titan.master.keys.exchange import KeyExchange
from titan.security.keyring import SEALING, Keyring, KeyringMissing
from titan.security.sealing import key_for, seal, unseal
from titan.spec import sealed
from titan.wire.messages import RunAttempt, Seal, Sealed


def has_sealed_files(state: State, bundle: Digest) -> bool:
    """Return whether a job needs a key for this bundle."""
    blob = state.blobs.get(bundle)
    return blob is not None and sealed.BOUNDARY.digest in blob.parts


@dataclass(frozen=True, slots=True)
class Sealing:
    """Only the leader uses it."""

    keys: KeyExchange
    keyring: Keyring
    state: Callable[[], State]

    async def serve(self, message: Seal) -> Sealed:
        """Seal the contents for the request's namespace. Raises `UserError`, `Unavailable`."""
        contents = message.contents
        if len(contents) > SEALED_AT_ONCE_MAX or sum(map(len, contents)) > SEALED_BYTES_MAX:
            raise LimitExceeded(
                f"at most {SEALED_AT_ONCE_MAX} files and values of {SEALED_BYTES_MAX} bytes together "
                "can be sealed"
            )
        root = await self.keys.for_secrets(kind=SEALING)
        key = key_for(message.namespace or DEFAULT_NAMESPACE, root=root.value)
        return Sealed(contents=tuple(seal(one, key=key) for one in contents))

    async def opened(
        self, order: RunAttempt, *, declared: dict[str, str], namespace: str
    ) -> RunAttempt:
        """Return the order with its variables in clear, and with the keys to its files.

        Only a value that is `declared` so is opened, and not one that an expression has taken from a
        parameter. Raises `TitanError`.
        """
        has_files = has_sealed_files(self.state(), order.bundle)
        keys, env = await self._keys_of(namespace), dict(order.spec.env)
        names = tuple(sealed.names_in(declared))
        for name in names:
            try:
                line = unseal(sealed.from_value(declared[name]), keys=keys)
                env[name] = line.decode().partition("=")[2]
            except ValueError as why:
                raise UserError(f"the variable {name} cannot be opened: {why}") from None
        spec = replace(order.spec, env=env)
        return replace(order, spec=spec, sealing_keys=keys if has_files else (), sealed_names=names)

    async def _keys_of(self, namespace: str) -> tuple[bytes, ...]:
        """There are several if a leader has failed while it shared the first one."""
        if self.keyring.newest(SEALING) is None:
            await self.keys.catch_up()
        roots = sorted(one.value for one in self.keyring.keys if one.kind == SEALING)
        if not roots:
            raise KeyringMissing(
                "the key ring has no key for sealed files and variables",
                hint="restore this cluster's key ring, or submit the project again",
            )
        return tuple(key_for(namespace, root=one) for one in roots)
