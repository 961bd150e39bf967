"""What people see of backups that the cluster makes by itself."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from titan.api.backups import BackupPlanView, ListBackupPlans
from titan.fsm.state.backups import BackupPlan
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE
from titan.spec.stores import plain_credentials, scrubbed

# Backups hold the files of all namespaces, and who knows a whole digest can read the file.
_DIGEST: Final = re.compile("([0-9a-f]{12})[0-9a-f]{36,}")  # also one whose end was cut off


def list_backup_plans(state: State, _: ListBackupPlans) -> list[BackupPlanView]:
    """By place."""
    return [_seen_in(state, plan_view(plan)) for _, plan in sorted(state.backups.items())]


def _seen_in(state: State, view: BackupPlanView) -> BackupPlanView:
    if state.namespace == DEFAULT_NAMESPACE:
        return view
    own = tuple([one for one in view.volume_gaps if one.namespace == state.namespace])
    return msgspec.structs.replace(view, volume_gaps=own, volume_gap_count=len(own))


def plan_view(plan: BackupPlan) -> BackupPlanView:
    """It names files by the beginning of their digest."""
    fields = {name: getattr(plan, name) for name in BackupPlanView.__struct_fields__}
    hidden = [one for option in plan.options.items() for one in plain_credentials(*option)]
    fields["options"] = {name: scrubbed(value, hidden) for name, value in plan.options.items()}
    for name in ("problem", "last_error"):
        fields[name] = _DIGEST.sub(r"\1…", scrubbed(fields[name], hidden))
    fields["left_out"] = tuple(_DIGEST.sub(r"\1", digest) for digest in plan.left_out)
    return BackupPlanView(**fields)
