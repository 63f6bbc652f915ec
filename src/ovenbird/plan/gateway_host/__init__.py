"""The decisions of an agent on a gateway. The controller's are in `plan.gateways`."""
