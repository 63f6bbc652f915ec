# Prometheus configuration that scrapes a cluster's central hosts. Install it as /etc/prometheus/prometheus.yml;
# docs/how-to/monitoring.md has the steps.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [ovenbird-alerts.yaml]

scrape_configs:
  - job_name: ovenbird
    scheme: https
    authorization: {credentials_file: ovenbird-token}
    tls_config: {ca_file: ovenbird-ca.pem}
    static_configs:
      # All central hosts, by name or address, and optionally any other host that has the token.
      - targets: ["h1:6660", "h2:6660", "h3:6660"]
