{{/* What the pods of nodes and of a restore have in common. */}}
{{- define "quorate.podSettings" -}}
{{- $root := . }}
{{- $values := .Values }}
{{- with include "quorate.serviceAccountName" $root }}
serviceAccountName: {{ . | quote }}
{{- end }}
automountServiceAccountToken: false
# A Service named quorate would set QUORATE_PORT, which the SQL shell reads.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The pod template of full nodes and of readers. Takes (dict "root" $ "component" "node" or "reader"). */}}
{{- define "quorate.pod" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $component := .component }}
{{- $isReader := eq $component "reader" }}
{{- /* `helm upgrade --reuse-values` from an older chart has none of the newer values. */}}
{{- $patches := ($values.patches | default dict).claim }}
{{- $domain := ternary "" (dig "external" "domain" "" $values.AsMap) $isReader }}
{{- $tag := $values.image.tag | default $root.Chart.AppVersion }}
{{- $quorumWait := ternary 0 (int (dig "quorumWaitSeconds" 3600 $values.AsMap)) $isReader -}}
metadata:
  labels:
    {{- include "quorate.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
  annotations:
    {{- $own := dict "prometheus.io/scrape" "true" "prometheus.io/port" "8432" "checksum/config" (include "quorate.config" $root | sha256sum) }}
    {{- merge (deepCopy $values.podAnnotations) $own | toYaml | nindent 4 }}
spec:
  {{- include "quorate.podSettings" $root | trim | nindent 2 }}
  # After preStop's wait: 5 s for endpoints to update, 60 s for open transactions, and time to hand over leadership or leave.
  terminationGracePeriodSeconds: {{ add 120 $quorumWait }}
  topologySpreadConstraints:
    {{- range $key, $rule := dict "topology.kubernetes.io/zone" $values.spread.zones "kubernetes.io/hostname" $values.spread.hosts }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ ternary "ScheduleAnyway" $rule $isReader }}
      labelSelector:
        matchLabels:
          {{- include "quorate.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ $component }}
    {{- end }}
  containers:
    - name: quorate
      image: "{{ required "set image.repository to an image built from deploy/Dockerfile" $values.image.repository }}:{{ $tag }}"
      imagePullPolicy: {{ $values.image.pullPolicy }}
      command: [sh, -ec]
      args:
        - |
          set -- --locality "${REGION:+region=$REGION},${ZONE:+zone=$ZONE}"
          {{- if $isReader }}
          set -- "$@" --role reader --ephemeral --reader-addr 0.0.0.0:5433
          {{- else }}
          [ "${POD_NAME##*-}" != 0 ] || set -- "$@" --init
          {{- end }}
          exec quorate start "$@"
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: REGION
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}
        - name: ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        - {name: QUORATE_ADVERTISE_HOST, value: "$(POD_NAME).{{ $domain | default (include "quorate.domain" $root) }}"}
        - {name: QUORATE_CONFIG, value: /run/quorate/config/quorate.toml}
        - {name: QUORATE_DATA_DIR, value: /var/lib/quorate/data}
        - {name: QUORATE_SQL_ADDR, value: "0.0.0.0:5432"}
        - {name: QUORATE_HTTP_ADDR, value: "0.0.0.0:8432"}
        - {name: QUORATE_NODE_ADDR, value: "0.0.0.0:7432"}
        {{- if $patches }}
        - {name: QUORATE_QP_ISOLATION, value: process}
        - {name: QUORATE_QP_BINARY, value: "/run/quorate/patches/quorate-{{ $tag }}"}
        {{- end }}
        {{- range $values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
      ports:
        - {name: sql, containerPort: {{ ternary 5433 5432 $isReader }}}
        - {name: http, containerPort: 8432}
        - {name: node, containerPort: 7432}
      # HTTP is served once the node has joined and copied its rows.
      startupProbe:
        httpGet: {path: /healthz, port: http}
        periodSeconds: 5
        failureThreshold: {{ div (int $values.startupTimeoutSeconds) 5 }}
      # Not /readyz: restarting a node that has no quorum does not help.
      livenessProbe:
        httpGet: {path: /healthz, port: http}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        terminationGracePeriodSeconds: 120
      readinessProbe:
        httpGet: {path: /readyz, port: http}
        periodSeconds: 2
        timeoutSeconds: 2
      # SIGTERM drains the node and closes its SQL port, so Services must stop routing to it first.
      lifecycle:
        preStop:
          {{- if $quorumWait }}
          # A rolling update deletes this pod even while another one is down; disruption budgets cover only evictions.
          # The wait ends if all pods are being deleted. That is set by a variable, which an older image ignores.
          exec: {command: [sh, -c, "sleep 5; QUORATE_ALLOW_SHUTDOWN=true quorate node safe-to-stop --wait {{ $quorumWait }}s || true"]}
          {{- else }}
          exec: {command: [sleep, "5"]}
          {{- end }}
      resources: {{ ternary $values.readers.resources $values.resources $isReader | toJson }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/quorate}
        - {name: config, mountPath: /run/quorate/config, readOnly: true}
        - {name: secrets, mountPath: /run/quorate/secrets, readOnly: true}
        {{- if $patches }}
        - {name: patches, mountPath: /run/quorate/patches, readOnly: true}
        {{- end }}
        {{- range $values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    {{- range $values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
    {{- with $patches }}
    - name: patches
      persistentVolumeClaim: {claimName: {{ . | quote }}, readOnly: true}
    {{- end }}
    - name: config
      configMap: {name: {{ include "quorate.name" $root }}}
    - name: secrets
      secret: {secretName: {{ include "quorate.secretName" $root | quote }}, defaultMode: 288} # 0440
    {{- if $isReader }}
    - name: data
      emptyDir: {sizeLimit: {{ $values.readers.storageSize }}}
    {{- end }}
{{- end }}
