{{- if not .Values.security.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.name" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and so must their password.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (include "quorate.name" .) }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $ca := genCA "Quorate cluster CA" 3650 }}
  ca.crt: {{ b64enc $ca.Cert }}
  ca.key: {{ b64enc $ca.Key }}
  admin-password: {{ randAlphaNum 24 | b64enc }}
  {{- end }}
{{- end }}
