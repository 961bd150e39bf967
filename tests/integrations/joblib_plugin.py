"""A pytest plugin that adds the Titan back end to the parameters of joblib's own tests."""

from __future__ import annotations

import joblib.parallel
import pytest

import titan.integrations.joblib  # noqa: F401 - joblib's tests of every registered back end then have it

_CHILD = "the inner loop asks for the back end by name in a process that has not imported it"
EXCLUDED = {
    "test_nested_loop[loky-titan]": _CHILD,
    "test_backend_nesting_level[parallel_config-titan-loky]": _CHILD,
    "test_backend_nesting_level[parallel_backend-titan-loky]": _CHILD,
    "test_nested_loop[back_compat_backend-titan]": _CHILD,
    "test_dispatch_multiprocessing[titan]": "its multiprocessing.Manager admits only child processes",
}


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Most tests list the parallel back ends by hand, and the marks share that list."""
    names = metafunc.module.PARALLEL_BACKENDS
    if "titan" not in names:
        assert "titan" in joblib.parallel.BACKENDS
        names.append("titan")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.name in EXCLUDED:
            item.add_marker(pytest.mark.skip(reason=EXCLUDED[item.name]))
