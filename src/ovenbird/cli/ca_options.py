"""The options by which people give their site's own certificate authority."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from ovenbird.model.errors import UserError


def ca_options(function: Any) -> Any:
    """Give a verb the options."""
    kind = click.Path(path_type=Path, dir_okay=False)
    for option in (
        click.option("--ca-key", type=kind, help="Its private key, in PEM form and without a password."),
        click.option(
            "--ca-cert", type=kind, help="Certificate of your own authority, in PEM form.  [default: a new one]"
        ),
    ):
        function = option(function)
    return function


def read_ca_options(ca_cert: Path | None, ca_key: Path | None) -> dict[str, str]:
    """Return certificate and key as the API takes them; nothing where none was given. Raises UserError."""
    if ca_cert is None and ca_key is None:
        return {}
    if ca_cert is None or ca_key is None:
        raise UserError("an own authority is a certificate and its key", hint="give both --ca-cert and --ca-key")
    from ovenbird.pki.external_ca import read_ca_files

    certificate, key = read_ca_files(ca_cert, ca_key)
    return {"certificate": certificate, "key": key}
