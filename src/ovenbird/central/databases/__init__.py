"""What both service models share: the servers, their listeners, their disks and their probes."""
