"""Deliver events to `hooks.on_event` and `notify.urls`. The controller imports this only if one is set."""
