"""What `test_site.py` shares with other tests."""

from dataclasses import replace

from ovenbird.plan.pacemaker.site import Site

TWO = Site(cluster="blue", hosts={"h1": "10.0.0.1", "h2": "10.0.0.2"}, address="10.0.0.100", prefix_length=24)
THREE = replace(TWO, hosts={**TWO.hosts, "h3": "10.0.0.3"})
