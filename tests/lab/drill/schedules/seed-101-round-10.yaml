# h1 loses its lease while Pacemaker starts the databases on h2, which has been reinstalled and has no servers.
shape: pair
rounds:
  - - {at_s: 0, do: link-flap, how: eth0, host: h1, for_s: 10}
    - {at_s: 2, do: disk-replaced, host: h2, for_s: 2, via: h2}
    - {at_s: 4, do: partition, how: control/in, host: h1, for_s: 40}
