"""Constants shared by the drills: daemon names, the default lab size, and the expected errors about lost peers.

Data only; see `ovenbird_lab.drill.catalogue.all`.
"""

from __future__ import annotations

from ovenbird_lab.drill.catalogue.script import Needs

VSWITCHD, CONTROLLER = "ovs-vswitchd", "ovn-controller"
HA = Needs(centrals=3, gateways=2, computes=2)
LOW_WRITE_RATE = 2.0
"""Write and read rate of gateway drills, just enough to show that no write is lost.

Each request costs about 25 ms of CPU time across all hosts of a lab, which competes with the failover.
"""
PEER_LOST = ("no response to inactivity probe",)
"""The error that every daemon logs for a peer that is partitioned, frozen or powered off."""
