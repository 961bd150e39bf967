"""Each module here is an incident: a fault, and the commands that Titan recommends for it.

It defines `happen(trial)`, which may be called several times and leaves the cluster working.
"""

import importlib
import pkgutil
from types import ModuleType

UPGRADE = "upgrade"  # needs a cluster of an older release, so it can happen only once


def names() -> list[str]:
    """Return the incidents that a seed draws from."""
    return sorted({module.name for module in pkgutil.iter_modules(__path__)} - {UPGRADE})


def load(name: str) -> ModuleType:
    return importlib.import_module(f"{__name__}.{name}")
