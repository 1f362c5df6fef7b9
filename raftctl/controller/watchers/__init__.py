"""What a controller watches in the background, beside its reconciler."""
