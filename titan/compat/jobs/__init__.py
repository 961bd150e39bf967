"""What a worker infers about jobs of editions 1 and 2, from their scripts and the names of their files.

The worker imports only this module, and only for such a job.
"""

from titan.compat.jobs import git_failures, rank_resume
from titan.compat.jobs.appends import appended
from titan.compat.jobs.script_texts import VARIABLES_IN_BUILD_SCRIPTS, with_scripts

__all__ = ["VARIABLES_IN_BUILD_SCRIPTS", "appended", "git_failures", "rank_resume", "with_scripts"]
