"""The download of the libraries that the packages bundle."""

import os

import click
import pytest
from tools import libraries


def test_failed_download_is_one_error_and_is_not_cached(tmp_path, monkeypatch):
    monkeypatch.setattr(libraries, "CACHE", tmp_path)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.delenv("PIP_FIND_LINKS", raising=False)
    with pytest.raises(click.ClickException, match=r"Python 3\.13"):
        libraries.installed("3.13")
    assert not libraries.directory_of("3.13").exists()
