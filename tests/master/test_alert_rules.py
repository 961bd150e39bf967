"""The Prometheus alert rules, evaluated by promtool on synthetic series."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

RULES = Path(__file__).parents[2] / "monitoring/alerts.yaml"
FAILED = ("TitanRunsFail", 'titan_runs_ended_total{pipeline="etl",state="FAILED"}')
LOST = ("TitanAttemptsAreLost", 'titan_attempts_revoked_total{cause="lost"}')
CASES = [  # one sample per minute; whether the alert fires at minute 100
    (*FAILED, "_x95 1x5", True),
    (*FAILED, "1x80 stale _x14 1x5", True),  # the master restarted
    (*FAILED, "1x95 2x5", True),
    (*FAILED, "_x95 0x5", False),
    (*FAILED, "1x100", False),
    (*LOST, "_x95 64x5", True),
    (*LOST, "_x95 3x5", False),
    (*LOST, "64x100", False),
]


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool")
def test_a_counter_that_first_appears_above_zero_fires(tmp_path):
    tests = [
        {
            "interval": "1m",
            "input_series": [
                {"series": series, "values": values},
                {"series": "titan_raft_term", "values": "1x100"},
            ],
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="{alert}"}})',
                    "eval_time": "100m",
                    "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
                }
            ],
        }
        for alert, series, values, fires in CASES
    ]
    file = tmp_path / "tests.yaml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", file], check=True)
