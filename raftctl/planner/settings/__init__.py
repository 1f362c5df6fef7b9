"""Change the settings of a running cluster."""
