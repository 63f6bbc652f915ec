"""The report and the metrics of this host."""
