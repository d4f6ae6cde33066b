{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "quorate.serviceAccountName" . | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations: {{ toJson ($account.annotations | default dict) }}
automountServiceAccountToken: false
{{- else if $account.annotations }}
{{- fail "serviceAccount.annotations needs serviceAccount.create" }}
{{- end }}
