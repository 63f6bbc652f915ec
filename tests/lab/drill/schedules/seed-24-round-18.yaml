# The faults of reverted-member-votes.yaml, while a gateway is drained and h3 later loses its underlay link. Besides
# declared objects, the lost changes can include an operator's requests.
shape: three
rounds:
  - - {at_s: 0, do: drain, host: h1, for_s: 40, via: h1}
    - {at_s: 4, do: move-router, how: move, host: h1, for_s: 2, via: h1}
    - {at_s: 4, do: disk-reverted, how: recent, host: h2, for_s: 20}
    - {at_s: 12, do: power-off, host: h3, for_s: 10}
    - {at_s: 23, do: disk-full, host: h1, for_s: 20}
    - {at_s: 31, do: link-down, how: eth0, host: h3, for_s: 10}
