# The host of a recovery boots from a snapshot from before it. The others must know that its old clusters were replaced.
shape: three
rounds:
  - - {at_s: 1, do: recover, how: return, host: h3, for_s: 5, via: h1}
  - - {at_s: 1, do: disk-reverted, how: first, host: h3, for_s: 10}
