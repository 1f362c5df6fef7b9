"""What applications need of this member: their sessions, their scheduled events, and MySQL Router's metadata."""
