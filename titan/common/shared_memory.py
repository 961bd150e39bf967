"""Objects whose writes are meant to reach other processes. A call could get only a copy of them."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

from titan.common.loaded_modules import loaded_module
from titan.common.singletons import of_attempt

KINDS: Final = frozenset(("ndarray", "memmap", "Tensor", "Parameter"))  # of arrays and tensors
# Set while a call of joblib is serialized, whose own workers share memory maps, unlike a process pool's.
expects_shared_maps: Final = ContextVar("expects_shared_maps", default=False)
_watched: Final[dict[int, tuple[Any, int]]] = {}  # storages by address, each with its checksum


def is_shared_array(value: Any) -> bool:
    """Return whether it is a NumPy array whose writes reach a file or other processes."""
    return hasattr(value, "setflags") and value.flags.writeable and _is_shared(value)


def is_shared_tensor(value: Any) -> bool:
    """Return whether it is a tensor of PyTorch whose writes reach other processes."""
    return type(value).__name__ == "Tensor" and hasattr(value, "is_shared") and _is_shared(value)


def watched(rebuild: Callable[..., Any], args: tuple[Any, ...]) -> Any:
    """Unpickle a shared tensor's copy, which cannot be made read-only. Pickles name this function."""
    storage = (tensor := rebuild(*args)).untyped_storage()
    of_attempt(_watched).setdefault(storage.data_ptr(), (storage, _checksum(storage)))
    return tensor


def has_lost_writes() -> bool:
    """Return whether such a copy has changed that was loaded since the last time."""
    copies = of_attempt(_watched)
    is_changed = any(_checksum(storage) != before for storage, before in copies.values())
    copies.clear()
    return is_changed


def _checksum(storage: Any) -> int:
    import ctypes
    import zlib

    return zlib.crc32((ctypes.c_char * storage.nbytes()).from_address(storage.data_ptr()))


def is_local_handle(value: Any) -> bool:
    """Return whether the value is a `multiprocessing` pipe, or the proxy of a manager that only this
    program can reach. Both pickle, and lead nowhere in a call."""
    kind = type(value)
    if kind.__name__ == "Connection":
        return kind.__module__ == "multiprocessing.connection"
    managers = loaded_module("multiprocessing.managers")
    if managers is None or not issubclass(kind, managers.BaseProxy):
        return False
    # A proxy is rebuilt with the key of the process, which a program may set on both sides.
    key = sys.modules["multiprocessing"].current_process().authkey
    return not (isinstance(value._token.address, tuple) and value._authkey == key)


def maps_for_writing(array: Any) -> bool:
    """Return whether the array is a `numpy.memmap` whose writes reach its file, or a view of one."""
    while (base := getattr(array, "base", None)) is not None:
        if getattr(array, "mode", "") in ("r+", "w+"):
            return True
        array = base
    return False


def _is_shared(array: Any) -> bool:
    """Return whether the array is shared, as by `share_memory_()`, a `RawArray` or `SharedMemory`."""
    if hasattr(array, "is_shared"):
        return getattr(array, "is_cpu", False) is True and bool(array.is_shared())
    if maps_for_writing(array):
        return True
    is_writable = type(array).__name__ == "ndarray" and array.flags.writeable
    while (base := getattr(array, "base", None)) is not None:
        array = base
    owner = array.obj if isinstance(array, memoryview) else array
    return hasattr(owner, "_wrapper") or (is_writable and _is_shared_mapping(owner))


def _is_shared_mapping(owner: Any) -> bool:
    """Return whether `owner` is a shared `mmap`. Titan's own arguments are mapped copy-on-write."""
    return type(owner).__name__ == "mmap" and "ACCESS_COPY" not in repr(owner)
