"""Without an edition, an executor's functions may use their script's database engine."""

import pytest

from tests.contract.programs import run_main

pytestmark = pytest.mark.cluster

MAIN = """
import json, sqlalchemy
from titan.integrations.futures import TitanExecutor

engine = sqlalchemy.create_engine("sqlite://")
rate = 1

def prepare():
    with engine.begin() as db:
        db.exec_driver_sql("create table only_once (number)")

def set_rate():
    global rate
    rate = 7

def scale(number):
    return number * rate + len(sqlalchemy.inspect(engine).get_table_names())

if __name__ == "__main__":
    found, rate = [], 5
    for initializer in None, prepare, prepare, set_rate:
        try:
            with TitanExecutor(1, initializer=initializer) as pool:
                found.append(list(pool.map(scale, [1, 2], chunksize=2)))
        except TypeError:
            found.append("refused")
    print(json.dumps(found))
"""


async def test_an_import_without_an_edition_loses_no_changed_global(shared, tmp_path):
    outcome = await run_main(shared, tmp_path / "project", {"main.py": MAIN})
    assert outcome[0] == [[5, 10], [6, 11], [6, 11], "refused"]
