"""Commands that list, drain and move gateways."""
