"""What an operator does to the hosts of a running cluster."""
