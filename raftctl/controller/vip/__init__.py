"""The virtual IP on this host. The controller keeps it; the watchdog stands in while the controller is silent."""
