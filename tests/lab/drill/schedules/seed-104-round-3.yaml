# Both hosts boot, and Corosync's membership is lost for a moment. Pacemaker may then delete the only promotion score.
shape: pair
rounds:
  - # round 3
    - {at_s: 1, do: power-off, host: h2, for_s: 10}
    - {at_s: 4, do: power-off, host: h1, for_s: 20}
    - {at_s: 5, do: cpu-load, host: h2, for_s: 5}
    - {at_s: 19, do: certificates, how: renew, host: h1, for_s: 5, via: h1}
    - {at_s: 25, do: link-down, how: eth0, host: h1, for_s: 2}
    - {at_s: 32, do: certificates, how: renew, host: h1, for_s: 10, via: h1}
