"""Keeps the credentials of sealed files out of a saved task's defaults. The worker computes those."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec.structs import replace

from titan.spec.model import Input, PipelineSpec
from titan.spec.sealed_credentials import credentials_in
from titan.spec.secret_forms import forms_of


def without_sealed_defaults(
    spec: PipelineSpec, own: Iterable[tuple[str, Input]], *, sealed: Iterable[bytes]
) -> PipelineSpec:
    """`own` are the parameters as its functions declare them, and `sealed` the contents of files."""
    forms = forms_of(credentials_in({}, (one.decode(errors="replace") for one in sealed)))

    def is_sealed(value: object) -> bool:
        return any(form in str(value).encode() for form in forms)

    def cleaned(part: Any) -> Any:
        """A schema has the defaults of a class's fields."""
        if not isinstance(part, dict):
            return [*map(cleaned, part)] if isinstance(part, list) else part
        found = {key: cleaned(one) for key, one in part.items()}
        return {key: one for key, one in found.items() if key != "default" or not is_sealed(one)}

    hidden = [(name, one.default) for name, one in own if is_sealed(one.default)]
    if spec.signature and (hidden or is_sealed(spec.signature.decode())):
        signature = cleaned(msgspec.json.decode(spec.signature))
        signature["defaults"] = signature.get("defaults", {}) | {name: "" for name, _ in hidden}
        spec = replace(spec, signature=msgspec.json.encode(signature))
    inputs = {
        name: replace(one, default=None) if (name, one.default) in hidden else one
        for name, one in spec.inputs.items()
    }
    parameters = {name: inputs[name].default for name in spec.parameters}
    return replace(spec, inputs=inputs, parameters=parameters)
