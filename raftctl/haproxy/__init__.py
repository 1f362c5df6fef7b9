"""HAProxy's configuration, and the script with which it follows the controllers."""
