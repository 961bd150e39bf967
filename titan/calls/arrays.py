"""NumPy arrays as `.npy`, and pandas, Polars and Arrow tables as Arrow IPC streams.

Neither format can run code. Each library is imported only when one of its values arrives. A value that
would not come back as it was is refused with `ValueError`.
"""

from __future__ import annotations

import functools
import importlib
import io
import math
import struct
from collections.abc import Callable, Iterator
from typing import Any, Final

from titan.calls import pandas_tables
from titan.spec.call_buffers import ALIGNMENT, Buffers, Readable, has_prefix

_Format = tuple[Callable[[Any], Buffers], Callable[[memoryview], Any]]
_NPY_1: Final = b"\x93NUMPY\x01\x00"
_NPY_HEADER_AT: Final = len(_NPY_1) + 2
_ALIGNED: Final = b" # aligned "
_MASKED: Final = struct.Struct("<QQ?")  # the sizes of a masked array's data and mask; is that hard
_PANDAS: Final = ("pandas.DataFrame", "pandas.Series")
_PANDAS_2: Final = (
    "pandas.2"  # either of them, with parts that Arrow's own conversion would misread
)


def kind_of(value: Any) -> str:
    """The name of the value's format; "" if it has none. Subclasses have none: they carry more."""
    kind = type(value)
    package = kind.__module__.partition(".")[0]
    name = f"{package}.{kind.__qualname__}"
    if package == "pyarrow" and any(base.__qualname__ == "Array" for base in kind.__mro__):
        return "pyarrow.Array"  # one class for each data type
    if kind.__module__ == "numpy" and getattr(value, "shape", None) == ():
        if not _is_beyond_python(value):
            return ""  # it travels as the Python value that it holds
        name = "numpy.generic" if kind is value.dtype.type and kind.__name__ != "record" else name
    if package == "pandas" and any(base.__qualname__ == "Index" for base in kind.__mro__):
        return "pandas.Index"
    return name if name in _FORMATS else ""


def _is_beyond_python(number: Any) -> bool:
    """Records, long doubles, and times that `datetime` cannot express."""
    dtype = number.dtype
    return (
        dtype.kind == "V"
        or dtype.char in "gG"
        or (dtype.kind in "mM" and type(number.item()) is int)
    )


def dump(value: Any, kind: str) -> tuple[str, Buffers]:
    """Serializes a value of this kind; returns the name of its format too. Raises `ValueError`."""
    try:
        if kind in _PANDAS:
            table = pandas_tables.to_arrow(value)
            return _PANDAS_2 if pandas_tables.is_extended(table) else kind, _dump_arrow(table)
        return kind, _FORMATS[kind][0](value)
    except ImportError as error:
        raise ValueError(f"a {kind} needs the package {error.name}, which is missing") from None
    except Exception as error:  # each library has its own errors
        raise ValueError(f"this {kind} cannot be serialized: {error}") from None


def load(data: memoryview, kind: str) -> Any:
    """Deserializes from a writable buffer, which the value may go on using."""
    if kind not in _FORMATS:
        raise ValueError(f"this release of Titan cannot read a {kind}; upgrade it")
    try:
        return _FORMATS[kind][1](data)
    except ModuleNotFoundError as error:
        error.add_note(f"hint: a value is a {kind}; install {error.name} where it is read")
        raise


def _dump_numpy(array: Any) -> Buffers:
    import numpy as np
    from numpy.lib import format as npy

    dtype = array.dtype
    if dtype.hasobject:
        raise ValueError(f"its dtype {dtype} holds Python objects")
    if dtype.metadata or npy.descr_to_dtype(npy.dtype_to_descr(dtype)) != dtype:
        raise ValueError(f"the .npy format cannot describe its dtype {dtype}")
    if not array.flags.forc:
        array = np.ascontiguousarray(array)
    out = io.BytesIO()
    try:
        npy.write_array_header_1_0(out, npy.header_data_from_array_1_0(array))
    except ValueError:  # field names outside Latin-1 need a later version
        out = io.BytesIO()
        npy.write_array(out, array, version=(3, 0), allow_pickle=False)
        whole = memoryview(out.getvalue())
        start = _data_at(whole)
        return Buffers(_with_alignment(bytes(whole[:start]), dtype), whole[start:])
    data = array.reshape(-1, order="A").view("u1") if array.nbytes else b""
    return Buffers(_with_alignment(out.getvalue(), dtype), data)


def _header_at(data: Readable) -> int:
    return _NPY_HEADER_AT + (0 if has_prefix(data, _NPY_1) else 2)


def _data_at(data: Readable) -> int:
    at = _header_at(data)
    return at + int.from_bytes(data[len(_NPY_1) : at], "little")


def _structs(dtype: Any) -> Iterator[Any]:
    if dtype.base.names is not None:
        yield dtype.base
        for name in dtype.base.names:
            yield from _structs(dtype.base[name])


def _with_alignment(head: bytes, dtype: Any) -> bytes:
    """The header has no field for `align=True`, so a comment lists it for each struct."""
    flags = b"".join(b"%d" % one.isalignedstruct for one in _structs(dtype))
    if b"1" not in flags:
        return head
    at = _header_at(head)
    text = head[at:].rstrip() + _ALIGNED + flags
    text += b" " * (-(at + len(text) + 1) % ALIGNMENT) + b"\n"
    return head[: len(_NPY_1)] + len(text).to_bytes(at - len(_NPY_1), "little") + text


def _aligned(dtype: Any, flags: Iterator[int]) -> Any:
    import numpy as np

    if dtype.subdtype is not None:
        return np.dtype((_aligned(dtype.base, flags), dtype.shape))
    if dtype.names is None:
        return dtype
    is_aligned, fields = next(flags) == ord("1"), [dtype.fields[name] for name in dtype.names]
    parts: Any = {
        "names": dtype.names,
        "formats": [_aligned(one[0], flags) for one in fields],
        "offsets": [one[1] for one in fields],
        "titles": [one[2] if one[2:] else None for one in fields],
        "itemsize": dtype.itemsize,
    }
    return np.dtype(parts, align=is_aligned)


def _load_numpy(data: memoryview) -> Any:
    array = _read_npy(data)
    if array.dtype.names is not None:
        comment = bytes(data[: _data_at(data)]).rpartition(b"}")[2]
        if flags := comment.partition(_ALIGNED)[2]:
            array = array.view(_aligned(array.dtype, iter(flags)))
    return array if array.flags.aligned else array.copy(order="K")


def _read_header(header: bytes) -> Any:
    from numpy.lib import format as npy

    return npy.read_array_header_1_0(io.BytesIO(header), max_header_size=len(header))


_known_header: Final = functools.lru_cache(maxsize=256)(_read_header)  # NumPy compiles each one


def _read_npy(data: memoryview) -> Any:
    import numpy as np

    if not has_prefix(data, _NPY_1):
        return np.load(io.BytesIO(data), allow_pickle=False)
    start = _data_at(data)
    header = bytes(data[len(_NPY_1) : start])
    has_fields = b"[" in header  # their names can be assigned, so arrays must not share the type
    shape, is_fortran, dtype = (_read_header if has_fields else _known_header)(header)
    if dtype.hasobject or math.prod(shape) * dtype.itemsize != len(data) - start:
        raise ValueError("the array's header does not match its data")
    return np.ndarray(shape, dtype, data[start:], order="F" if is_fortran else "C")


def _dump_masked(array: Any) -> Buffers:
    import numpy as np

    if type(array.data) is not np.ndarray:
        raise ValueError(f"its data is a {type(array.data).__name__}")
    data = _dump_numpy(array.data)
    mask = Buffers() if array.mask is np.ma.nomask else _dump_numpy(np.asarray(array.mask))
    # The property would store the default in the caller's array.
    fill = Buffers() if array._fill_value is None else _dump_numpy(np.asarray(array._fill_value))
    return Buffers(data, mask, fill, _MASKED.pack(len(data), len(mask), array.hardmask))


def _load_masked(data: memoryview) -> Any:
    import numpy as np

    size, mask_size, is_hard = _MASKED.unpack(data[-_MASKED.size :])
    mask, fill = data[size : size + mask_size], data[size + mask_size : -_MASKED.size]
    array: Any = np.ma.MaskedArray(
        _load_numpy(data[:size]),
        mask=_load_numpy(mask) if mask else np.ma.nomask,
        hard_mask=is_hard,
        shrink=False,
    )
    array._fill_value = _load_numpy(fill) if fill else None
    return array


def _constant(module: str, name: str) -> _Format:
    return lambda _: Buffers(), lambda _: getattr(importlib.import_module(module), name)


def _dump_index(index: Any) -> Buffers:
    import pandas as pd

    return _dump_pandas(pd.DataFrame(index=index))


def _dump_categorical(values: Any) -> Buffers:
    import pandas as pd

    return _dump_pandas(pd.Series(values))


def _dump_arrow(table: Any) -> Buffers:
    import pyarrow as pa

    out = Buffers()
    with pa.ipc.new_stream(out, table.schema) as writer:
        writer.write(table)
    return out


def _open_arrow(data: memoryview) -> Any:
    import pyarrow as pa

    return pa.ipc.open_stream(pa.py_buffer(data))


def _dump_column(column: Any) -> Buffers:
    import pyarrow as pa

    return _dump_arrow(pa.table({"": column}))


def _dump_array(array: Any) -> Buffers:
    import pyarrow as pa

    return _dump_arrow(pa.record_batch([array], names=[""]))


def _dump_polars(frame: Any) -> Buffers:
    import polars as pl

    sample = frame.head(0)
    if pl.Object in frame.dtypes or _load_polars(_polars_stream(sample)).schema != frame.schema:
        raise ValueError("Arrow cannot describe the types of its columns")
    if frame.height and not frame.width:
        raise ValueError("it has rows but no columns")
    return Buffers(_polars_stream(frame))


def _polars_stream(frame: Any) -> memoryview:
    out = io.BytesIO()
    frame.write_ipc_stream(out)
    return memoryview(out.getvalue())


def _load_polars(data: memoryview) -> Any:
    import polars as pl

    return pl.read_ipc_stream(bytes(data))


def _dump_pandas(value: Any) -> Buffers:
    return _dump_arrow(pandas_tables.to_arrow(value))


def _load_pandas(data: memoryview) -> Any:
    return pandas_tables.from_arrow(_open_arrow(data).read_all())


# These names are stored in results: never rename one.
_FORMATS: Final[dict[str, _Format]] = {
    "numpy.generic": (lambda one: _dump_numpy(one[...]), lambda data: _load_numpy(data)[()]),
    "numpy.MaskedArray": (_dump_masked, _load_masked),
    "numpy.MaskedConstant": _constant("numpy.ma", "masked"),
    "pandas.NAType": _constant("pandas", "NA"),
    "pandas.NaTType": _constant("pandas", "NaT"),
    "pandas.Index": (_dump_index, lambda data: _load_pandas(data).index),
    "pandas.Categorical": (_dump_categorical, lambda data: _load_pandas(data).array),
    _PANDAS_2: (_dump_pandas, _load_pandas),
    "numpy.ndarray": (_dump_numpy, _load_numpy),
    "pandas.DataFrame": (_dump_pandas, _load_pandas),
    "pandas.Series": (_dump_pandas, _load_pandas),
    "polars.DataFrame": (_dump_polars, _load_polars),
    "polars.Series": (
        lambda series: _dump_polars(series.to_frame()),
        lambda data: _load_polars(data).to_series(),
    ),
    "pyarrow.Table": (_dump_arrow, lambda data: _open_arrow(data).read_all()),
    "pyarrow.RecordBatch": (_dump_arrow, lambda data: _open_arrow(data).read_next_batch()),
    "pyarrow.ChunkedArray": (_dump_column, lambda data: _open_arrow(data).read_all().column(0)),
    "pyarrow.Array": (_dump_array, lambda data: _open_arrow(data).read_next_batch().column(0)),
}
