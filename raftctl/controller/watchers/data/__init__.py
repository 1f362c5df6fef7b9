"""What this member holds, may forget, or has alone."""
