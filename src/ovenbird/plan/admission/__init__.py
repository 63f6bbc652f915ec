"""Admission: validates changes to the desired state and allocates addresses."""
