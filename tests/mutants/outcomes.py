"""A pytest plug-in that records the outcome of each test, one JSON array per line."""

from __future__ import annotations

import json
from pathlib import Path

import pytest


def pytest_addoption(parser):
    parser.addoption("--outcomes", type=Path, help="Append the outcome of each test to this file.")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]):
    report = yield
    if report.when == "call" or not report.passed:
        # These errors mean that a replacement uses a name which the code no longer has.
        is_stale = call.excinfo is not None and call.excinfo.errisinstance((NameError, ImportError))
        is_error = report.failed and (report.when != "call" or is_stale)
        with item.config.option.outcomes.open("a") as file:
            file.write(json.dumps([item.nodeid, "error" if is_error else report.outcome]) + "\n")
    return report
