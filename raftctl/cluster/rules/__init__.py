"""What the commands of the log do to the state, by subject. Each module has its invariants."""
