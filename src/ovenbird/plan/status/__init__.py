"""Turns a snapshot of the cluster into a status, its reasons and advice."""
