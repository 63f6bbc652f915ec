# During a pause, g1's switch loses its database and stops forwarding, so g1 cannot learn that the pause has ended.
shape: seven
rounds:
  - - {at_s: 1, do: pause, host: c1, for_s: 10, via: c3}
    - {at_s: 4, do: crash-loop, how: ovsdb-server, host: g1, for_s: 20}
