"""pandas objects to and from Arrow tables, without the silent changes of pyarrow's own conversion.

That conversion turns column labels into text, lists into arrays and NaN into None, and drops frequencies.
Here each column and each level of both axes is converted separately, and the schema's metadata records
the rest. The result is converted back once and compared, so that what would change is refused.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

_METADATA: Final = b"titan"
_SAMPLE_ROWS: Final = 3  # enough to compare typed columns, whose values Arrow keeps
# Arrow keeps these Python objects. It would merge the keys of dictionaries, and make arrays of lists.
_OBJECTS: Final = frozenset(
    ("string", "bytes", "boolean", "integer", "floating", "decimal", "date", "time", "empty")
)


class _Axis(msgspec.Struct, frozen=True):
    """An index without its values, which are columns of a table unless it is a range."""

    names: list[Any]
    range: tuple[int, int, int] | None = None
    frequency: str | None = None
    is_multi: bool = False


class _Layout(msgspec.Struct, frozen=True):
    """The table holds the data columns, then the levels of the index."""

    width: int
    index: _Axis
    columns: _Axis
    labels: bytes  # an Arrow stream of the levels of the column labels
    attrs: dict[str, Any]
    name: list[Any] | None  # of a series, in a list


def to_arrow(value: Any) -> Any:
    """Converts a data frame or series. Raises `ValueError` if it would come back changed."""
    table = _convert(value)
    frame = value.to_frame() if value.ndim == 1 else value
    columns = (*frame.dtypes, *(level.dtype for level in _levels(value.index)))
    if any(dtype == "object" for dtype in columns):
        _compare(value, from_arrow(table))
    else:
        sample = value.iloc[:_SAMPLE_ROWS]
        _compare(sample, from_arrow(_convert(sample)))
    return table


def from_arrow(table: Any) -> Any:
    """The inverse of `to_arrow`. The result has its own, writable memory."""
    import pandas as pd
    import pyarrow as pa

    layout = msgspec.json.decode(table.schema.metadata[_METADATA], type=_Layout)
    columns = _series_of(table)
    index = _index(layout.index, columns[layout.width :])
    if layout.name is not None:
        value = columns[0].copy()
        value.index, value.name = index, _label(layout.name[0])
    else:
        data = dict(enumerate(columns[: layout.width]))
        value = pd.DataFrame(data, index=pd.RangeIndex(len(index)), copy=True)
        value.index = index
        labels = _series_of(pa.ipc.open_stream(layout.labels).read_all())
        value.columns = _index(layout.columns, labels)
    value.attrs = layout.attrs
    return value


def _convert(value: Any) -> Any:
    import pyarrow as pa

    frame = value.to_frame(name=0) if value.ndim == 1 else value
    labels = _table_of([("the column labels", one) for one in _levels(frame.columns)])
    stream = pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, labels.schema) as writer:
        writer.write(labels)
    layout = _Layout(
        width=frame.shape[1],
        index=_axis(frame.index),
        columns=_axis(frame.columns),
        labels=stream.getvalue().to_pybytes(),
        attrs=value.attrs,
        name=[value.name] if value.ndim == 1 else None,
    )
    data = [(f"column {name!r}", column) for name, column in frame.items()]
    table = _table_of([*data, *(("the index", one) for one in _levels(frame.index))])
    about = msgspec.json.encode(layout, enc_hook=lambda scalar: scalar.item())
    return table.replace_schema_metadata({**(table.schema.metadata or {}), _METADATA: about})


def _levels(index: Any) -> list[Any]:
    import pandas as pd

    if isinstance(index, pd.RangeIndex):
        return []
    return [index.get_level_values(level) for level in range(index.nlevels)]


def _axis(index: Any) -> _Axis:
    import pandas as pd

    is_range = isinstance(index, pd.RangeIndex)
    is_timed = isinstance(index, pd.DatetimeIndex | pd.TimedeltaIndex)
    return _Axis(
        names=list(index.names),
        range=(index.start, index.stop, index.step) if is_range else None,
        frequency=index.freqstr if is_timed else None,
        is_multi=isinstance(index, pd.MultiIndex),
    )


def _index(axis: _Axis, levels: list[Any]) -> Any:
    import pandas as pd

    names = list(map(_label, axis.names))
    if axis.range is not None:
        return pd.RangeIndex(*axis.range, name=names[0])
    indexes = [pd.Index(level, dtype=level.dtype, copy=True) for level in levels]
    if axis.is_multi:
        return pd.MultiIndex.from_arrays(indexes, names=names)
    index = indexes[0]
    index.name = names[0]
    if axis.frequency:
        index.freq = axis.frequency
    return index


def _label(name: Any) -> Any:
    return tuple(map(_label, name)) if isinstance(name, list) else name


def _table_of(columns: list[tuple[str, Any]]) -> Any:
    """Columns are named by position. A suffix marks Python objects, and what their nulls were."""
    import pandas as pd
    import pyarrow as pa

    named = {}
    for number, (where, column) in enumerate(columns):
        name = str(number)
        if column.dtype == "object":
            if (found := pd.api.types.infer_dtype(column, skipna=True)) not in _OBJECTS:
                raise ValueError(f"{where} holds Python objects ({found}) that Arrow would change")
            nulls = column.to_numpy()[pd.isna(column.to_numpy())]
            name += ":nan" if len(nulls) and isinstance(nulls[0], float) else ":none"
        named[name] = pd.Series(column.array, dtype=column.dtype, copy=False)
    return pa.Table.from_pandas(pd.DataFrame(named, copy=False), preserve_index=False, nthreads=1)


def _series_of(table: Any) -> list[Any]:
    import pandas as pd

    typed = [name for name in table.column_names if ":" not in name]
    found = dict(table.select(typed).to_pandas(split_blocks=True, use_threads=False).items())
    for name in table.column_names:
        if ":" in name:
            null = float("nan") if name.endswith(":nan") else None
            values = [null if one is None else one for one in table.column(name).to_pylist()]
            found[name] = pd.Series(values, dtype=object)
    return [found[name] for name in table.column_names]


def _compare(sent: Any, arrived: Any) -> None:
    import pandas as pd

    same = pd.testing.assert_series_equal if sent.ndim == 1 else pd.testing.assert_frame_equal
    try:
        for (where, one), (_, other) in zip(_objects(sent), _objects(arrived), strict=False):
            if _reprs(one) != _reprs(other):
                raise ValueError(f"{where} holds Python objects that Arrow would change")
        same(sent, arrived, check_exact=True)
    except AssertionError as error:
        raise ValueError(f"Arrow would change it: {' '.join(str(error).split())[:200]}") from None
    if sent.attrs != arrived.attrs:
        raise ValueError("its attrs are not plain JSON values")


def _objects(value: Any) -> list[tuple[str, Any]]:
    frame = value.to_frame() if value.ndim == 1 else value
    columns = [(f"column {name!r}", column) for name, column in frame.items()]
    columns += [("an axis", level) for axis in value.axes for level in _levels(axis)]
    return [(where, column) for where, column in columns if column.dtype == "object"]


def _reprs(column: Any) -> list[str]:
    """Stricter than equality, for which 1 is 1.0. A NumPy scalar counts as its Python value."""
    values = column.to_numpy()
    return [repr(one.item() if hasattr(one, "item") else one) for one in values]
