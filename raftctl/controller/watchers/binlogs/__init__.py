"""Archive the binary log, keep it until then, and keep its files short."""
