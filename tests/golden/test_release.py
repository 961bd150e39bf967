"""A release needs the recordings against which later releases are tested."""

import json

import pytest

from titan.api.commands import VERSION
from tools.release import check_recorded


def record(source, *, logs, fields):
    for name, content in {
        f"tests/golden/v{logs}/expected.json": {},
        "tests/wire/fields.json": {"version": fields},
    }.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_text(json.dumps(content))


@pytest.mark.parametrize(("logs", "fields"), [(VERSION - 1, VERSION), (VERSION, VERSION - 1)])
def test_a_release_is_refused_until_its_logs_and_fields_are_recorded(tmp_path, logs, fields):
    record(tmp_path, logs=logs, fields=fields)
    with pytest.raises(SystemExit):
        check_recorded(tmp_path)
    record(tmp_path, logs=VERSION, fields=VERSION)
    check_recorded(tmp_path)
