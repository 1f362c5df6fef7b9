"""Read the state of a mysqld."""
