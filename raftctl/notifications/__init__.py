"""What to tell people about, when, and in which words. `raftctl.controller.notifications` delivers it."""
