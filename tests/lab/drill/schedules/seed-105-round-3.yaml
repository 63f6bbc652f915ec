# Two central hosts fail, and one of them is a gateway that must take over with a full disk.
shape: three
rounds:
  - # round 3
    - {at_s: 1, do: power-off, host: h2, for_s: 20}
    - {at_s: 3, do: disk-full, host: h1, for_s: 40}
    - {at_s: 4, do: partition, how: data/out, host: h3, for_s: 10}
    - {at_s: 19, do: partition, how: all/both, host: h1, for_s: 5}
    - {at_s: 23, do: link-down, how: eth0, host: h1, for_s: 2}
