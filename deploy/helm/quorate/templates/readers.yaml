{{- if and .Values.readers.enabled (not (include "quorate.isRestoring" .)) }}
{{- $name := include "quorate.name" . }}
{{- $scaling := .Values.readers.autoscaling -}}
# A StatefulSet for its stable names: a reader decommissions a killed predecessor that had its address.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-reader
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  {{- if not $scaling.enabled }}
  replicas: {{ .Values.readers.replicas }}
  {{- end }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
      app.kubernetes.io/component: reader
  template:
    {{- include "quorate.pod" (dict "root" . "component" "reader") | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-read
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
    app.kubernetes.io/component: reader
  ports:
    - {name: sql, port: 5432, targetPort: sql}
{{- if $scaling.enabled }}
{{- if gt (int $scaling.minReplicas) (int $scaling.maxReplicas) }}
{{- fail "readers.autoscaling.minReplicas is greater than maxReplicas" }}
{{- end }}
{{- if not (dig "requests" "cpu" "" .Values.readers.resources) }}
{{- fail "autoscaling needs readers.resources.requests.cpu" }}
{{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}-reader
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $name }}-reader}
  minReplicas: {{ $scaling.minReplicas }}
  maxReplicas: {{ $scaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ $scaling.targetCPUUtilizationPercentage }}}
  # Each new reader copies the database from another node.
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 60
      policies: [{type: Pods, value: 2, periodSeconds: 120}]
    scaleDown:
      stabilizationWindowSeconds: 900
      policies: [{type: Pods, value: 1, periodSeconds: 120}]
{{- end }}
{{- end }}
