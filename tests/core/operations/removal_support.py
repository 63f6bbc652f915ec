"""What `test_removal.py` shares with other tests."""

BGP = {"asn": 64512, "physnets": ["routed"], "neighbors": [{"address": "10.1.0.1", "asn": 64600, "password": "s3cret"}]}
