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

{{/* Not empty while the release only restores. */}}
{{- define "quorate.isRestoring" -}}
{{- dig "restore" "archive" "" .Values.AsMap -}}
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
{{- with .Values.standbyOf }}
{{- if not $.Values.security.existingSecret }}
{{- fail "standbyOf needs security.existingSecret, with the CA and the password of the primary" }}
{{- end }}
standby-of = {{ toJson . }}
{{- end }}
{{- range $key, $value := .Values.config }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}

{{/* The volume claim of a full node. */}}
{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- end }}
