"""Finds what others have changed on a chassis, and repairs or names it."""
