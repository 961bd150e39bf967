"""The rows of a `map` over several iterables."""

from __future__ import annotations

from unittest import mock

import pytest

from titan.sdk.futures import submitting


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize("length", [2, 3])
def test_a_map_warns_only_if_it_leaves_items_of_a_generator(is_first, length):
    iterables = [[0, 1], (n for n in range(length))][:: -1 if is_first else 1]
    with mock.patch.object(submitting, "warn") as warn:
        assert list(submitting._rows(len, iterables)) == [(0, 0), (1, 1)]
    assert warn.called == (length > 2)
