# ovsdb-server keeps crashing on a paused gateway, which then cannot learn that the pause has ended.
shape: seven
rounds:
  - # round 3
    - {at_s: 1, do: pause, host: c1, for_s: 20, via: c3}
    - {at_s: 4, do: crash-loop, how: ovsdb-server, host: g1, for_s: 20}
