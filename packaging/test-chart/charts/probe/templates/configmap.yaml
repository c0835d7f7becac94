apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  helm: {{ .Capabilities.HelmVersion.Version | quote }}
