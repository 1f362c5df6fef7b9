"""The jobs that fill the repository, prove it, and remove what has expired."""
