{{/* The variables and volumes that a replica gets only with certain values. */}}

{{- define "bramah.replica.env" -}}
{{- if include "bramah.tlsSecret" . }}
- name: BRAMAH_TLS_CERT
  value: /etc/bramah/tls/tls.crt
- name: BRAMAH_TLS_KEY
  value: /etc/bramah/tls/tls.key
- name: BRAMAH_TLS_CA
  value: /etc/bramah/tls/ca.crt
- name: BRAMAH_TLS_MEMBER_NAME
  value: {{ include "bramah.memberName" . | quote }}
- name: {{ .Values.tls.acceptPlainText | ternary "BRAMAH_TLS_ACCEPT_PLAIN_TEXT" "BRAMAH_REQUIRE_TLS" }}
  value: "true"
# These two are for commands that `kubectl exec` runs.
- name: BRAMAH_CA_FILE
  value: /etc/bramah/tls/ca.crt
- name: BRAMAH_SERVER_NAME
  value: {{ include "bramah.memberName" . | quote }}
{{- end }}
{{- if .Values.tokens.existingSecret }}
- name: BRAMAH_TOKEN_KEYS
  value: /etc/bramah/token-keys
{{- end }}
{{- if .Values.mirrorCredentials }}
- name: BRAMAH_MIRROR_CREDENTIALS
  value: /etc/bramah/mirrors
{{- end }}
{{- /* After `helm upgrade --reuse-values` from an older chart, any of these values may be missing. */}}
{{- if (.Values.consul).enabled }}
- name: BRAMAH_CONSUL_LISTEN
  value: "0.0.0.0:8500"
{{- with .Values.consul.datacenter }}
- name: BRAMAH_CONSUL_DATACENTER
  value: {{ quote . }}
{{- end }}
{{- with .Values.consul.checkNetworks }}
- name: BRAMAH_CONSUL_CHECK_NETWORKS
  value: {{ join "," . | quote }}
{{- end }}
{{- end }}
{{- if .Values.leaderPriorities }}
{{- if ne (len .Values.leaderPriorities) (int .Values.replicas) }}
{{- fail "leaderPriorities must have one number for each replica" }}
{{- end }}
# All pods have one template, so each reads its own settings from an annotation.
- name: BRAMAH_CONFIG
  value: /etc/bramah/replicas/$(BRAMAH_REPLICA).toml
{{- end }}
{{- with .Values.backup }}
{{- if .to }}
- name: BRAMAH_BACKUP_TO
  value: {{ quote .to }}
- name: BRAMAH_BACKUP_EVERY
  value: {{ quote .every }}
- name: BRAMAH_BACKUP_KEEP
  value: {{ int .keep | quote }}
{{- end }}
{{- end }}
{{- include "bramah.store.env" . }}
{{- range $key, $value := .Values.restore }}
{{- if $value }}
- name: BRAMAH_RESTORE_{{ upper $key }}
  value: {{ quote $value }}
{{- end }}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "bramah.replica.mounts" -}}
{{- if include "bramah.tlsSecret" . }}
- name: tls
  mountPath: /etc/bramah/tls
  readOnly: true
{{- end }}
{{- if .Values.tokens.existingSecret }}
- name: token-keys
  mountPath: /etc/bramah/token-keys
  readOnly: true
{{- end }}
{{- range $number, $cell := keys (.Values.mirrorCredentials | default dict) | sortAlpha }}
- name: mirror-{{ $number }}
  mountPath: {{ printf "/etc/bramah/mirrors/%s" $cell | quote }}
  readOnly: true
{{- end }}
{{- if .Values.leaderPriorities }}
- name: replicas
  mountPath: /etc/bramah/replicas
  readOnly: true
{{- end }}
{{- $hasTmp := false }}
{{- range .Values.extraVolumeMounts }}
{{- $hasTmp = or $hasTmp (eq (clean .mountPath) "/tmp") }}
{{- end }}
{{- if not $hasTmp }}
# For commands that `kubectl exec` runs.
- name: bramah-tmp
  mountPath: /tmp
{{- end }}
{{- include "bramah.store.mounts" (dict "backup" .Values.backup "readOnly" false) }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "bramah.replica.volumes" -}}
{{- with include "bramah.tlsSecret" . }}
- name: tls
  secret:
    secretName: {{ quote . }}
    defaultMode: 288 # 0440
{{- end }}
{{- with .Values.tokens.existingSecret }}
- name: token-keys
  secret:
    secretName: {{ quote . }}
    defaultMode: 288 # 0440
{{- end }}
{{- range $number, $cell := keys (.Values.mirrorCredentials | default dict) | sortAlpha }}
- name: mirror-{{ $number }}
  secret:
    secretName: {{ get $.Values.mirrorCredentials $cell | quote }}
    defaultMode: 288 # 0440
{{- end }}
{{- with .Values.leaderPriorities }}
- name: replicas
  downwardAPI:
    items:
      {{- range $index, $_ := . }}
      - path: {{ add1 $index }}.toml
        fieldRef:
          fieldPath: metadata.annotations['bramah-replica-{{ add1 $index }}']
      {{- end }}
{{- end }}
- name: bramah-tmp
  emptyDir: {}
{{- include "bramah.store.volumes" . }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
