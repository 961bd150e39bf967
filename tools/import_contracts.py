"""Contracts for `.importlinter` about the imports that run, including those inside functions.

They leave out imports under `TYPE_CHECKING`, because public signatures such as that of `Pipeline.submit`
name classes of higher layers.
"""

from __future__ import annotations

import copy
import functools
from collections.abc import Mapping
from typing import cast

import grimp
from importlinter import Contract, ContractCheck, fields, output
from importlinter.contracts.layers import LayersContract


@functools.cache
def _executed_imports() -> grimp.ImportGraph:
    return grimp.build_graph("titan", exclude_type_checking_imports=True, cache_dir=None)


def cycles_of(imports: Mapping[str, set[str]]) -> set[frozenset[str]]:
    """Return the groups of modules that all import each other, directly or not."""
    reach = {}
    for start in imports:
        seen, left = {start}, [start]
        while left:
            new = imports[left.pop()] - seen
            seen |= new
            left += new
        reach[start] = seen
    return {frozenset(other for other in reach[one] if one in reach[other]) for one in imports}


class ExecutedLayers(LayersContract):
    """A contract of layers, with the same options."""

    def check(self, graph: grimp.ImportGraph, verbose: bool) -> ContractCheck:
        return super().check(copy.deepcopy(_executed_imports()), verbose)


class SmallCycles(Contract):
    """No cycle among the modules of `packages` has more than `modules_max` of them."""

    packages = fields.ListField(subfield=fields.StringField())
    modules_max = fields.IntegerField()

    def check(self, graph: grimp.ImportGraph, verbose: bool) -> ContractCheck:
        executed, packages = _executed_imports(), cast("list[str]", self.packages)
        modules = set(packages).union(*map(executed.find_descendants, packages))
        imports = {
            one: executed.find_modules_directly_imported_by(one) & modules for one in modules
        }
        large = [
            sorted(one) for one in cycles_of(imports) if len(one) > cast("int", self.modules_max)
        ]
        return ContractCheck(kept=not large, metadata={"cycles": large})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for cycle in check.metadata["cycles"]:
            output.print_error(f"These {len(cycle)} modules import each other: {', '.join(cycle)}")
