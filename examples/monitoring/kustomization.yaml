apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: monitoring
resources:
- namespace.yaml
- prometheus.yaml
- alertmanager.yaml
- grafana.yaml
- ../../dashboards
# The names get a hash of the contents, so a commit that edits a file restarts the pod that reads it.
configMapGenerator:
- name: prometheus
  files: [config/prometheus.yml]
- name: alertmanager
  files: [config/alertmanager.yml]
- name: grafana-dashboards
  files: [config/grafana-dashboards.yml]
- name: grafana-datasources
  files: [config/grafana-datasources.yml]
