{{/* Short enough for the suffixes of StatefulSets and their revision labels. */}}
{{- define "quorate.name" -}}
{{- ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) | trunc 44 | trimSuffix "-" -}}
{{- end }}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "quorate.secretName" -}}
{{- .Values.security.existingSecret | default (include "quorate.name" .) -}}
{{- end }}

{{/* Empty for the namespace's default account. */}}
{{- define "quorate.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- $account.name | default (ternary (include "quorate.name" .) "" (not (empty $account.create))) -}}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "quorate.config" -}}
{{- $name := include "quorate.name" . }}
{{- $join := list }}
{{- range until (int .Values.replicas) }}
{{- $join = append $join (printf "%s-%d.%s" $name . (include "quorate.domain" $)) }}
{{- end }}
{{- $hosts := .Values.security.extraHosts }}
{{- range list $name (printf "%s-read" $name) }}
{{- $short := printf "%s.%s" . $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $short (printf "%s.svc" $short) (printf "%s.svc.%s" $short $.Values.clusterDomain)) }}
{{- end -}}
join = {{ toJson $join }}
cert-hosts = {{ toJson $hosts }}
ca-dir = "/run/quorate/secrets"
admin-password-file = "/run/quorate/secrets/admin-password"
{{- range $key, $value := .Values.config }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
