"""Fuzzes one parser with atheris: `fuzz.py NAME DIRECTORY [OPTION...]`. Without arguments, lists the names."""

import logging
import sys
from pathlib import Path

import atheris

with atheris.instrument_imports(include=["ovenbird", "tarfile"] if sys.argv[1:] else ["nothing"]):
    from tests.core.parsers.table import PARSERS


def main(name, directory, *options):
    if name not in PARSERS:
        sys.exit(f"no parser is named {name}; the names are: {' '.join(PARSERS)}")
    parser, corpus = PARSERS[name], Path(directory, "corpus")
    corpus.mkdir(parents=True, exist_ok=True)
    for number, sample in enumerate(parser.samples):
        (corpus / f"sample-{number}").write_bytes(sample)
    logging.disable()
    atheris.Setup([sys.argv[0], str(corpus), f"-artifact_prefix={directory}/", *options], parser.survive)
    atheris.Fuzz()


if sys.argv[1:]:
    main(*sys.argv[1:])
else:
    sys.stdout.write(" ".join(PARSERS))
