# h1 is reverted to before a CA rotation. `join --replace-ca` asks h1 itself first, and must go on to h2.
shape: pair
rounds:
  - - {at_s: 0, do: certificates, how: rotate-ca, host: h1, for_s: 10, via: h1}
  - - {at_s: 0, do: disk-reverted, how: first, host: h1, for_s: 2}
