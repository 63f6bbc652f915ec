# h3 loses both BFD peers and SB, perhaps while its relay is behind. It must serve the router again once h2 is back.
shape: three
rounds:
  - - {at_s: 2, do: database, how: restart, host: h1, for_s: 40}
    - {at_s: 2, do: power-off, host: h1, for_s: 40}
    - {at_s: 5, do: stand-still, host: h2, for_s: 20}
