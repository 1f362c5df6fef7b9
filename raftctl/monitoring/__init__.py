"""What Prometheus and Grafana need: scrape configuration, alert rules and a dashboard."""
