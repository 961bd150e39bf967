"""Contributors and CI install the same packages, and only such as support their Python."""

import platform
import tomllib
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

ROOT = Path(__file__).parents[2]


def test_ci_leaves_the_installation_to_the_makefile():
    assert "INSTALL" not in (ROOT / ".ci/run").read_text()


def test_every_package_of_the_dev_extra_supports_this_python():
    """Unlike pip, uv installs a package whose newest supported Python is older."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    own = {"": project["dependencies"], **project["optional-dependencies"]}
    todo, refusing = [(project["name"], ""), (project["name"], "dev")], set()
    for name, extra in todo:  # grows
        if name == project["name"]:
            lines = own[extra]
        else:
            lines = metadata.requires(name) or []
            supported = SpecifierSet(metadata.metadata(name).get("Requires-Python", ""))
            if not supported.contains(platform.python_version(), prereleases=True):
                refusing.add(name)
        for one in map(Requirement, lines):
            if not one.marker or one.marker.evaluate({"extra": extra}):
                todo += {(one.name, part) for part in ("", *one.extras)} - set(todo)
    assert refusing == set()
