apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
data:
  quorate.toml: |
    {{- include "quorate.config" . | nindent 4 }}
