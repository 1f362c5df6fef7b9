"""Connect to a mysqld: TLS, deadlines, errors, sessions."""
