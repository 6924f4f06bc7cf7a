global:
  scrape_interval: 5s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: objstore
    metrics_path: /_/metrics
    static_configs:
      - targets: [node1:9000, node2:9000, node3:9000]
