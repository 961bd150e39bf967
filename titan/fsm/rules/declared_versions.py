"""Decides which cluster version's rules give a declaration its meaning.

A saved version records the rules that held when it was saved, and its runs follow them after any
upgrade. Other runs follow the cluster.
"""

from __future__ import annotations

import msgspec

from titan.fsm.state.model import Run, State
from titan.spec.version_gates import RULES_VERSIONS, Since


def rules_of(state: State, run: Run) -> int:
    """Return the version to compare with a gate that changes what the run's declarations mean."""
    return run.saved_rules or state.version


def filling_rules(state: State, run: Run) -> int:
    """Return the version for filling in a job's expressions. No saved version records one above 7."""
    rules = rules_of(state, run)
    if state.version >= Since.LARGE_FAN_OUTS and rules >= Since.NESTED_QUOTING:
        return max(rules, Since.LARGE_FAN_OUTS)
    has_sizes = state.version >= Since.SAVED_SIZES and rules >= Since.NESTED_QUOTING
    return max(rules, Since.SIZES) if has_sizes else rules


def rules_to_save(state: State) -> int:
    """Return the rules version that a pipeline records if it is saved now."""
    return _rules_at(state.version) if state.version >= Since.SAVED_RULES else 0


def record_rules(state: State) -> None:
    """Give the existing versions the rules that they follow now, just before the cluster is upgraded."""
    rules = _rules_at(state.version)
    for saved in state.pipelines.values():
        for number, version in saved.versions.items():
            saved.versions[number] = msgspec.structs.replace(version, rules=rules)


def _rules_at(version: int) -> int:
    """Return the last version that changed a rule, so that saving after other upgrades adds no version."""
    return max(one for one in RULES_VERSIONS if one <= version)
