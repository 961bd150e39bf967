"""The hooks on a pydantic-ai usage must not change its counts."""

import sys
from concurrent.futures import ThreadPoolExecutor

from pydantic_ai._usage_attribution import record_request
from pydantic_ai.usage import RunUsage

from titan.compat.agents.usage_shares import measured


def test_no_request_is_lost_between_threads():
    usage, interval_s = RunUsage(), sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with measured(usage, on_late=lambda: None), ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: [record_request(usage) for _ in range(500)], range(4)))
    finally:
        sys.setswitchinterval(interval_s)
    assert usage.requests == 2000
