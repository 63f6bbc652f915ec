"""The interpreter and the libraries that the package bundles."""

import ast
import os
from contextlib import nullcontext

import click
import pytest
from tests.cache import CHECKOUT
from tools import interpreter, libraries
from tools.release import require_current


def test_failed_download_is_one_error_and_is_not_cached(tmp_path, monkeypatch):
    monkeypatch.setattr(interpreter, "CACHE", tmp_path)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.delenv("PIP_FIND_LINKS", raising=False)
    with pytest.raises(click.ClickException, match="could not download the libraries"):
        libraries.installed()
    assert not libraries.directory().exists()


@pytest.mark.parametrize(("name", "is_refused"), [("python", True), ("openssl", True), ("bzip2", False)])
def test_release_needs_the_newest_python_and_openssl(name, is_refused):
    pins = interpreter.pins()
    latest = [pin._replace(version="99") if pin.name == name else pin for pin in pins]
    with pytest.raises(click.ClickException, match=f"{name} 99") if is_refused else nullcontext():
        require_current(pins, latest)


@pytest.mark.parametrize("file", ["packaging/leave-cluster", "tools/interpreter.py", "tools/conda_forge.py"])
def test_what_runs_without_the_interpreter_is_valid_on_debian_12(file):
    assert ast.parse((CHECKOUT / file).read_text(), feature_version=(3, 11)).body
