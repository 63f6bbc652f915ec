# h1 and h2 alone acknowledge changes. Then h1's databases stop, and h2, reverted to a snapshot from before those
# changes, can elect a leader with h3. When h1 returns, its members must be replaced, and each lost change be named.
shape: three
rounds:
  - - {at_s: 4, do: disk-reverted, how: recent, host: h2, for_s: 20}
    - {at_s: 12, do: power-off, host: h3, for_s: 10}
    - {at_s: 23, do: disk-full, host: h1, for_s: 20}
