"""Whether this mysqld and its host work, and how well."""
