"""Presents an evaluated status: advice, conditions, the diagram and the impact of failures."""
