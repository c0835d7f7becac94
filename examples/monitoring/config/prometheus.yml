global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [/etc/prometheus/rules/*.yaml]

alerting:
  alertmanagers:
  - static_configs:
    - targets: ["alertmanager:9093"]

scrape_configs:
# mainstay_* and kube_*. Every server reports the state of the whole cluster.
- job_name: mainstay-servers
  scheme: https
  authorization: &token
    type: Bearer # Older versions of Prometheus have no default for this in http_sd_configs.
    credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token
  tls_config: &server-tls
    ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    server_name: kubernetes.default.svc
  http_sd_configs:
  - url: https://kubernetes.default.svc/metrics/targets/servers
    refresh_interval: 15s
    authorization: *token
    tls_config: *server-tls

# mainstay_agent_*, mainstay_replication_* and kubelet_*.
- job_name: mainstay-agents
  scheme: https
  authorization: *token
  # A node's certificate has its name but not its address. The token can only read metrics.
  tls_config: &node-tls
    insecure_skip_verify: true
  http_sd_configs: &nodes
  - url: https://kubernetes.default.svc/metrics/targets/nodes
    refresh_interval: 15s
    authorization: *token
    tls_config: *server-tls
  relabel_configs: &node-name
  - {source_labels: [node], target_label: instance}

# container_* and machine_*.
- job_name: cadvisor
  scheme: https
  metrics_path: /metrics/cadvisor
  authorization: *token
  tls_config: *node-tls
  http_sd_configs: *nodes
  relabel_configs: *node-name

# Pods with the annotation prometheus.io/scrape: "true". They get no token, and can neither set the
# labels `namespace` and `pod` nor report the cluster's own metrics.
- job_name: pods
  honor_labels: false
  honor_timestamps: false
  follow_redirects: false
  sample_limit: 10000
  body_size_limit: 10MB
  http_sd_configs:
  - url: https://kubernetes.default.svc/metrics/targets/pods
    refresh_interval: 15s
    authorization: *token
    tls_config: *server-tls
  metric_relabel_configs:
  - source_labels: [__name__]
    regex: (mainstay|kube|kubelet|container|machine|apiserver)[_:].*|ALERTS.*|up
    action: drop
