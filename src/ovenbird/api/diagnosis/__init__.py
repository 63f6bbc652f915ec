"""Endpoints that find faults: checks, probes, traces and support bundles."""
