"""The desired state: how it is stored and changed, and the controller's replicas of NB and SB."""
