"""Add, remove, change and rebuild members, and take them away on purpose. For both engines."""
