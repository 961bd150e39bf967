"""A pytest plug-in that fails every skip which `ALLOWED` does not list: `pytest -p tests.skips`.

CI switches it on, because a skipped test looks like a passed one. If a test lacks a program or a package,
install that in `.ci/run` or the `dev` extra. List only what CI cannot change.

Reports are changed in the process that makes them, so parallel runs need nothing more.
"""

from __future__ import annotations

from typing import Final

import pytest

# The beginning of a skip's reason, and the files that may skip with it.
ALLOWED: Final = {
    # CI runs as root, which the tests of containers, mounts and `--run-as` need.
    "root may read everything": ("test_bundle.py",),
    # Pickled functions load only on the Python version that wrote them.
    "the records hold code of Python 3.11": ("test_released_records.py",),
    # These run only the released programs that differ from today's, and none may differ.
    "got empty parameter set": ("test_released_examples.py", "test_released_manuals.py"),
    # The machine decides which control groups a process may create.
    "no control group for": ("test_container.py", "test_limits.py"),
}


def _fail_unlisted(report: pytest.TestReport | pytest.CollectReport, *, file: str) -> None:
    if not report.skipped or hasattr(report, "wasxfail"):
        return
    reason = report.longrepr[2].removeprefix("Skipped: ")
    if not any(reason.startswith(start) and file in files for start, files in ALLOWED.items()):
        report.outcome = "failed"
        report.longrepr = f"this skip is not listed in tests/skips.py: {reason}"


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    _fail_unlisted(report, file=item.path.name)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    report = yield
    _fail_unlisted(report, file=collector.path.name)
    return report
