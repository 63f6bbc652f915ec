# Two hosts boot at once, one without its uplink. On a saturated machine, the boot missed the traffic limit.
shape: three
rounds:
  - # round 3
    - {at_s: 2, do: power-off, host: h2, for_s: 2}
    - {at_s: 5, do: kill, how: nb, host: h3, for_s: 20}
    - {at_s: 5, do: missing-uplink, host: h3, for_s: 40}
    - {at_s: 26, do: raft-failpoint, how: ovenbird/crash-before-sending-append-request, host: h1, for_s: 2}
