"""How a gateway tells the physical network which addresses it serves."""
