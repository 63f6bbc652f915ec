"""The soak test: random faults and administration on a lab, with checks of the product's promises throughout."""
