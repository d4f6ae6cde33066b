{{- $external := .Values.external | default dict }}
{{- if and $external.domain $external.serviceType }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "quorate.name" $) . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
  annotations:
    {{- $own := dict "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $pod $external.domain) }}
    {{- merge $own ($external.annotations | default dict) | toYaml | nindent 4 }}
spec:
  type: {{ $external.serviceType }}
  # No node is ready before it reaches the others.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: sql, port: 5432, targetPort: sql}
    - {name: node, port: 7432, targetPort: node}
    {{- if $external.http }}
    - {name: http, port: 8432, targetPort: http}
    {{- end }}
{{- end }}
{{- end }}
