"""The database tier of one central host: its member of each database, and its ovn-northd."""
