"""An outside MySQL that the cluster follows."""
