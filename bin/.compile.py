"""Called by hatchling when zactor is installed: adds the examples, and compiles the C code if it can."""

from __future__ import annotations

import runpy
import shutil
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class Compile(BuildHookInterface):  # type: ignore[type-arg]
    """Puts the compiled files beside their sources: in the checkout that is installed, or in the wheel."""

    _folder: str | None = None

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version != "editable":  # file by file: state folders and caches beside them stay out
            example_files = runpy.run_path(str(Path(self.root) / "zactor/cli/examples.py"))["example_files"]
            for example in example_files(Path(self.root) / "configs"):
                build_data["force_include"][str(example)] = f"zactor/{example.relative_to(self.root)}"
        compile_ = runpy.run_path(str(Path(self.root) / "zactor/recording/compile.py"))
        try:
            if version == "editable":
                for name in compile_["NAMES"]:
                    compile_["build"](name=name)
                return
            self._folder = tempfile.mkdtemp()
            paths = [compile_["build"](Path(self._folder), name=name) for name in compile_["NAMES"]]
        except OSError as problem:
            self.app.display_info(f"zactor does without a compiler: {problem}")
            return
        for path in paths:
            build_data["force_include"][str(path)] = f"zactor/recording/{path.name}"
        build_data["pure_python"], build_data["infer_tag"] = False, True

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)
