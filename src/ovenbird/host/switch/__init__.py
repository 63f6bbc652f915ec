"""Open vSwitch on this host: its daemons, database, datapath and links."""
