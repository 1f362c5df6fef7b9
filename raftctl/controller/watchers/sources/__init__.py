"""Follow servers outside the cluster (rule R22)."""
