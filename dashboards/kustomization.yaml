apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
configMapGenerator:
- name: mainstay-rules
  files: [rules.yaml]
- name: mainstay-dashboards
  files:
  - mainstay-commit.json
  - mainstay-overview.json
  - mainstay-workloads.json
