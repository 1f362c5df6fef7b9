"""Continue after the majority is lost."""
