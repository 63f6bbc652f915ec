# A drained gateway, a removed host and a boot at once. On a saturated machine, the boot missed the traffic limit.
shape: three
rounds:
  - # round 13
    - {at_s: 0, do: database, how: restart, host: h3, for_s: 10, via: h2}
    - {at_s: 1, do: drain, host: h2, for_s: 40, via: h3, kill_after_s: 1.1}
    - {at_s: 3, do: rollback, host: h3, for_s: 10, via: h2}
    - {at_s: 14, do: upstream-down, host: h3, for_s: 20}
    - {at_s: 15, do: remove, how: off, host: h3, for_s: 20, via: h2}
    - {at_s: 40, do: power-off, host: h1, for_s: 2}
