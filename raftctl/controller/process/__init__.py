"""What a daemon needs: clock, tasks, log lines, systemd's notifications."""
