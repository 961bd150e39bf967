"""Fields that a release adds change neither the pickles nor the fingerprints of Titan's structs."""

import pytest

from titan.calls import pickles
from titan.sdk import fingerprint
from titan.spec.model import Concurrency, JobSpec

SPEC = JobSpec(id="a", concurrency=(Concurrency(limit=2),))
OF_0_5_0 = "04a101c8954920cffd552563bfdde62991e285346b299d7b120320bf63cdd090"


@pytest.mark.parametrize("field", [b"publish", b"kwargs", b"counts", b"cache_ignores"])
def test_a_pickle_names_no_field_that_has_its_default(field):
    assert field not in bytes(pickles.dump_result(SPEC))


def test_a_pickle_keeps_the_new_fields_that_are_set():
    spec = JobSpec(id="a", publish=80, concurrency=(Concurrency(counts="running"),))
    assert pickles.load_result(pickles.dump_result([SPEC, spec])) == [SPEC, spec]


def test_a_fingerprint_is_that_of_the_release_until_a_new_field_is_set():
    assert fingerprint.of_content(SPEC).hex() == OF_0_5_0
    changed = JobSpec(id="a", concurrency=(Concurrency(limit=2, counts="running"),))
    assert fingerprint.of_content(changed).hex() != OF_0_5_0
