"""Data types: declared objects, host reports, identifiers and errors. Pure: no I/O and no clock."""
