"""Commands that add, adopt, upgrade, replace and remove hosts."""
