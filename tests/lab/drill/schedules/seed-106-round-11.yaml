# A host joins again, and binds its first port while denied packets are sent to it.
shape: seven
rounds:
  - # round 11
    - {at_s: 3, do: remove, how: off, host: n1, for_s: 5, via: c1}
