"""The README and the guides work as written with the installed wheel, TLS and `--run-as`."""

import pytest

from tests.examples.manual import GUIDES, blocks, followed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900)]

# These guides need more than this site has, so only other tiers follow them.
NEEDS = {
    "operate/monitoring.md": "a cluster without TLS",
    "operate/notifications.md": "a webhook receiver",
    "recipes/database-load.md": "PostgreSQL",
    "recipes/dbt.md": "dbt",
    "recipes/training.md": "a large environment",
    "run/approvals.md": "a cluster without authentication",
    "security/users.md": "a shell as the master's user",
    "workflows/dagster.md": "Dagster",
    "workflows/multi-node.md": "two workers",
    "workflows/project-environments.md": "npm",
}
# These change the whole cluster, or show all of it.
OWN_CLUSTER = ("operate/", "security/", "recipes/ci.md", "run/attention.md")
PAGES = [page for page in GUIDES if followed(page) and page not in NEEDS]
END_ALL_WORK = """
from contextlib import suppress
from titan.errors import Conflict
from titan.sdk import TitanClient

with TitanClient() as client:
    for schedule in client.list_schedules():
        client.delete_schedule(schedule.name)
    for trigger in client.list_triggers():
        client.delete_trigger(trigger.name)
    for run in client.list_runs(1000):
        with suppress(Conflict):  # The run has ended.
            client.cancel(run.id)
"""


def test_jobs_run_as_the_job_user(shared_site):
    assert shared_site.reader("user").run("titan run -- id -un") == (0, "nobody\n")


def test_the_examples_of_the_readme_work(shared_site):
    reader = shared_site.reader("readme")
    examples = {block.language: block for block in blocks("../README.md")}
    (reader.folder / "hello.yaml").write_text(examples["yaml"].text)
    (reader.folder / "squares.py").write_text(examples["python"].text)
    lines = examples["yaml"].text.count("\n")
    reader.check("titan run hello.yaml", f"…\n…{lines} lines\n…", where="README.md")
    reader.check("python squares.py", "[0, 1, 4, 9, 16]", where="README.md")


@pytest.mark.parametrize("page", [p for p in PAGES if not p.startswith(OWN_CLUSTER)])
def test_a_guide_for_users_works(page, shared_site):
    namespace = f"test-{PAGES.index(page)}"
    reader = shared_site.reader(namespace, TITAN_NAMESPACE=namespace)
    try:
        reader.follow(page)
    finally:
        reader.check(f"python -c '{END_ALL_WORK}'", None, where="cleaning up")


@pytest.mark.parametrize("page", [p for p in PAGES if p.startswith(OWN_CLUSTER)])
def test_a_guide_for_operators_works(page, own_site):
    own_site.reader("operator").follow(page)
