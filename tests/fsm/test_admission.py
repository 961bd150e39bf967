"""Jobs that are admitted together get what each would get alone."""

import itertools

import pytest
from msgspec.structs import replace

from titan.api.commands import VERSION
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.rules.admission import make_job, make_jobs
from titan.limits import JOB_SPEC_BYTES_MAX
from titan.spec.model import BlobRef, Call, JobSpec

CALL = Call("m", "f")
IN_BLOB = replace(CALL, blobs=(BlobRef("a" * 64, 1),), args_are_blob=True)
CALLS = (
    *(replace(CALL, args=one) for one in (b"", b"\xa8cache_ms", b"x" * JOB_SPEC_BYTES_MAX)),
    *(IN_BLOB, replace(IN_BLOB, args=b"x"), replace(CALL, notes=b"n")),
)
SPECS = (
    *(JobSpec(id=f"f-{number}", call=one) for number, one in enumerate(CALLS)),
    JobSpec(id="no id", call=CALL),
    JobSpec(id="big", call=CALL, resources={"slots": 2}),
)


@pytest.mark.parametrize("version", [6, VERSION])
def test_a_call_does_not_inherit_what_differs_from_the_one_before(version):
    for pair in itertools.product(SPECS, repeat=2):
        alone = [make_job(one, version=version) for one in pair]
        expected = next((one for one in alone if isinstance(one, Rejected)), alone)
        assert repr(make_jobs(pair, version=version)) == repr(expected)


@pytest.mark.parametrize(("version", "is_accepted"), [(9, False), (10, True)])
def test_a_call_can_be_sandboxed_from_version_10(version, is_accepted):
    made = make_job(JobSpec(id="a", call=CALL, isolation="sandbox"), version=version)
    assert isinstance(made, Rejected) != is_accepted
