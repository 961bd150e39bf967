"""A job of release 0.3.0 that outlives an upgrade makes its deferred imports from the new installation."""

import pytest

# A module and its names on each line: the imports inside the functions of that release's SDK and
# function processes, and of the packages below them.
DEFERRED = """
titan.api.mutations Cancel ChangeEdit Fields Reroute Rerun Skip
titan.errors LimitExceeded
titan.ids Digest JobId is_digest
titan.sdk.async_client AsyncClient
titan.sdk.call_failed CallFailed
titan.sdk.calls _ENDED
titan.sdk.fingerprint is_importable of_content
titan.sdk.graph.children child_id renamed
titan.sdk.graph.pipeline default_client
titan.sdk.graph.projects modules_here
titan.sdk.graph.task _graph
titan.sdk.handles AsyncRunHandle
titan.sdk.jobs.job TitanJob
titan.sdk.open_runs.run OpenRun
titan.sdk.sync_client TaskContext TitanClient
titan.sdk.task.async_context AsyncTaskContext
titan.sdk.task.commit Commit
titan.sdk.task.item_sender ItemSender
titan.sdk.task.step_streams is_stream recording
titan.sdk.task.steps Steps
titan.sdk.transport.discovery first_masters
titan.sdk.transport.thread_loop ThreadLoop
titan.security.certificates Holder holder_of
titan.security.credentials following
titan.security.enrolling renew
titan.security.login find note_masters recognised
titan.security.passwords hashed
titan.security.tokens ACCESS JOIN Token
titan.spec call_pickles call_values conditions gates isolation job_texts requirements secrets unavailable
titan.spec.bundle bundle_project
titan.spec.call_annotations as_type
titan.spec.call_arguments Arguments from_objects from_values
titan.spec.call_buffers Buffers has_prefix
titan.spec.call_code dump_function
titan.spec.call_marks BY_VALUE
titan.spec.call_pickles load_result loads serialize
titan.spec.call_types Parameters hints_of
titan.spec.call_values CannotTravel Large PICKLED Ref decode_result has_arrays serialize_argument
titan.spec.conditions problem_of
titan.spec.cron zone_of
titan.spec.durations seconds_in
titan.spec.fields JOB_FIELD JOB_FIELDS
titan.spec.model BlobRef Call CallSetup JobSpec UNATTENDED
titan.spec.problems Problems did_you_mean
titan.spec.project_defaults read_defaults with_defaults
titan.spec.project_environment DECLARING_FILES find_declaration parse_toml table
titan.spec.replicas in_words scale_for
titan.spec.schedules schedule
titan.spec.service_plan FILES differences fingerprints selected without
titan.spec.service_values service_faults
titan.spec.sharing read_quota read_share
titan.spec.triggers read
titan.spec.typed_values TypedFloat
titan.spec.values number
titan.spec.volumes persistent
titan.spec.yaml_file load_pipeline
titan.wire.object_http Connections StoreUnreachable checksum
"""


@pytest.mark.parametrize("line", DEFERRED.strip().splitlines(), ids=lambda line: line.split()[0])
def test_what_a_released_job_imports_on_first_use_exists(line):
    module, *names = line.split()
    found = __import__(module, fromlist=names)
    assert [name for name in names if not hasattr(found, name)] == []
