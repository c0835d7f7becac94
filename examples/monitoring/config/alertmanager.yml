route:
  receiver: default
  group_by: [alertname, namespace]
  group_wait: 10s

# Nobody is notified until this receiver has a destination. The keys of a Secret named `alertmanager`
# are files in /etc/alertmanager/secrets, for options such as Slack's `api_url_file`.
receivers:
- name: default
  # webhook_configs:
  # - url: http://pager.default.svc:8080/alerts
