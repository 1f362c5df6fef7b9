"""What would happen if members were lost: for `explain`, and for the claims of `status`."""
