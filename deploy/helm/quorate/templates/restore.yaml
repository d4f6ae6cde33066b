{{- if include "quorate.isRestoring" . }}
{{- if not .Release.IsInstall }}
{{- fail "restore.archive applies only to a new release; set it to \"\" to start the restored cluster" }}
{{- end }}
{{- $name := include "quorate.name" . }}
{{- $restore := .Values.restore }}
# A Job, and not a step of pod 0, which would restore the old data again if it lost its volume.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      # A repeated restore resumes.
      restartPolicy: OnFailure
      {{- include "quorate.podSettings" . | trim | nindent 6 }}
      containers:
        - name: restore
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [quorate, restore]
          args:
            - {{ printf "--archive=%s" $restore.archive | quote }}
            - {{ printf "--to=%s" ($restore.to | default "latest") | quote }}
            {{- with $restore.keyFile }}
            - {{ printf "--archive-key-file=%s" . | quote }}
            {{- end }}
            # The first start then takes the password from the Secret.
            - --reset-admin-password
          env:
            - {name: QUORATE_DATA_DIR, value: /var/lib/quorate/data}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-0}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
---
# The StatefulSet finds this claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "quorate.claim" . | nindent 2 }}
{{- end }}
