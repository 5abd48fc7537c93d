"""A contract for `lint-imports`: it holds for all modules of a package but for those that are named."""

from __future__ import annotations

from typing import Any

from grimp import ImportGraph
from importlinter.contracts.forbidden import ForbiddenContract
from importlinter.domain import fields
from importlinter.domain.contract import ContractCheck
from importlinter.domain.helpers import module_expressions_to_modules
from importlinter.domain.imports import ModuleExpression


class ForbiddenExcept(ForbiddenContract):
    """`forbidden`, with `exceptions` to its source modules. A new module is no exception until it is named as one."""

    type_name = "forbidden_except"

    exceptions = fields.SetField(subfield=fields.ModuleExpressionField())

    def check(self, graph: ImportGraph, verbose: bool, **_: Any) -> ContractCheck:
        """Check all source modules but the exceptions."""
        contract: Any = self  # its fields become values when it is made

        def named(expressions: Any) -> set[str]:
            return {each.name for each in module_expressions_to_modules(graph, expressions, raise_if_unmatched=True)}

        # The graph has another package only while somebody imports it.
        forbidden = named(each for each in contract.forbidden_modules if "." in str(each) or str(each) in graph.modules)
        within = {below for name in forbidden if name.startswith("zactor.") for below in graph.find_descendants(name)}
        sources = named(contract.source_modules) - named(contract.exceptions)
        contract.source_modules = set(map(ModuleExpression, sources))
        contract.forbidden_modules = set(map(ModuleExpression, forbidden | within))
        contract.as_packages = False  # a source is one module: others of its package are exceptions
        return super().check(graph, verbose)
