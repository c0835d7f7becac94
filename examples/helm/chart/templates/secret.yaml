apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
stringData:
  # Differs in every run of Helm. The cluster keeps the first value.
  password: {{ randAlphaNum 24 | quote }}
