"""Certificates, keys and tokens: the cluster's CA, and how hosts and users obtain certificates from it."""
