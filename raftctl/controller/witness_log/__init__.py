"""The log that a witness keeps while it stands in for a replica (rule R26): its shipper, keeper and feed."""
