"""Generates reports, plots and benchmark tables from run records."""
