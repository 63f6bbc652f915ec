# Packet loss causes a split brain, and both agents restart as it ends. The demoted host must report its lost changes.
shape: pair
rounds:
  - # round 7
    - {at_s: 1, do: roles, how: "-gateway", host: h1, for_s: 40, via: h2}
    - {at_s: 2, do: guest, how: move, host: h2, for_s: 5}
    - {at_s: 4, do: certificates, how: rotate-ca, host: h2, for_s: 5, via: h2}
    - {at_s: 12, do: stop, how: sb, host: h1, for_s: 20}
    - {at_s: 37, do: loss, how: "30", host: h1, for_s: 5}
