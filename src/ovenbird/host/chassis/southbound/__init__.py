"""A chassis' access to SB, also while the central hosts are down."""
