# A host boots during a CA rotation. On a saturated machine, the boot missed the traffic limit.
shape: three
rounds:
  - # round 3
    - {at_s: 1, do: add, how: gateway, host: h2, for_s: 20}
    - {at_s: 4, do: certificates, how: rotate-ca, host: h2, for_s: 2, via: h3}
    - {at_s: 4, do: stop, how: sb, host: h3, for_s: 20}
    - {at_s: 13, do: link-down, how: eth0, host: h1, for_s: 20}
    - {at_s: 22, do: link-down, how: eth0, host: h2, for_s: 5}
    - {at_s: 30, do: kill, how: ovenbird, host: h1, for_s: 10}
    - {at_s: 35, do: link-down, how: eth1, host: h3, for_s: 2}
    - {at_s: 41, do: power-off, host: h3, for_s: 2}
