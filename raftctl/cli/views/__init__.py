"""What the commands print. `render` does all terminal output."""
