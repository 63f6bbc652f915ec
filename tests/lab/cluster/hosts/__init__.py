"""Operations on hosts, their daemons and their access."""
