"""Every parser of untrusted input, by name."""

from tests.core.parsers import access, files, network, ovsdb

PARSERS = network.PARSERS | ovsdb.PARSERS | access.PARSERS | files.PARSERS
