"""The controller's replicas of NB and SB."""
