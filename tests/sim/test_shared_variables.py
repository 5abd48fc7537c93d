"""Which variables of a user's modules count as changed."""

import importlib.util
import sys

from zactor.sim.guards.shared_variables import SharedVariable, VariableWatch


def test_a_file_that_is_imported_under_two_names_has_changed_only_where_it_was_written(tmp_path, monkeypatch):
    file = tmp_path / "twice.py"
    file.write_text("CACHE = {}\n\nclass Shop:\n    def open(self): ...\n")
    for name in ("twice", "package.twice"):
        spec = importlib.util.spec_from_file_location(name, file)
        monkeypatch.setitem(sys.modules, name, importlib.util.module_from_spec(spec))
        spec.loader.exec_module(sys.modules[name])
    watch = VariableWatch()

    sys.modules["twice"].CACHE["tea"] = 1

    assert [each for each in watch.changed() if each.file == str(file)] == [SharedVariable(str(file), "CACHE")]


def test_a_proxy_without_a_dict_and_an_attribute_without_a_name_are_watched_too(tmp_path, monkeypatch):
    file = tmp_path / "proxied.py"
    file.write_text("import wrapt\nclass Lazy(wrapt.ObjectProxy): ...\nPRICES = Lazy({})\nsetattr(Lazy, '', 1)\n")
    spec = importlib.util.spec_from_file_location("proxied", file)
    module = importlib.util.module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "proxied", module)
    spec.loader.exec_module(module)
    watch = VariableWatch()

    module.PRICES = module.Lazy({})

    assert [each.name for each in watch.changed() if each.file == str(file)] == ["PRICES"]
