{{/* What a pod needs to reach the backups. The replicas and the job that verifies backups share it. */}}

{{- define "bramah.store.env" -}}
{{- with .Values.backup.s3 }}
{{- with .endpoint }}
- name: BRAMAH_BACKUP_ENDPOINT
  value: {{ quote . }}
{{- end }}
{{- with .region }}
- name: BRAMAH_BACKUP_REGION
  value: {{ quote . }}
{{- end }}
{{- if .credentialsFileKey }}
- name: AWS_SHARED_CREDENTIALS_FILE
  value: /etc/bramah/s3-keys/credentials
{{- else if .existingSecret }}
{{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" "AWS_SESSION_TOKEN" }}
- name: {{ . }}
  valueFrom:
    secretKeyRef:
      name: {{ quote $.Values.backup.s3.existingSecret }}
      key: {{ . }}
      optional: {{ eq . "AWS_SESSION_TOKEN" }}
{{- end }}
{{- end }}
{{- if .caSecret }}
- name: AWS_CA_BUNDLE
  value: /etc/bramah/s3-ca/ca.crt
{{- end }}
{{- end }}
{{- end }}

{{/* Takes `backup`, the values, and `readOnly`. */}}
{{- define "bramah.store.mounts" -}}
{{- if .backup.existingClaim }}
- name: backups
  mountPath: /backups
  readOnly: {{ .readOnly }}
{{- end }}
{{- if .backup.s3.credentialsFileKey }}
- name: s3-keys
  mountPath: /etc/bramah/s3-keys
  readOnly: true
{{- end }}
{{- if .backup.s3.caSecret }}
- name: s3-ca
  mountPath: /etc/bramah/s3-ca
  readOnly: true
{{- end }}
{{- end }}

{{- define "bramah.store.volumes" -}}
{{- with .Values.backup }}
{{- with .existingClaim }}
- name: backups
  persistentVolumeClaim:
    claimName: {{ quote . }}
{{- end }}
{{- if .s3.credentialsFileKey }}
- name: s3-keys
  secret:
    secretName: {{ quote .s3.existingSecret }}
    defaultMode: 288 # 0440
    items:
      - key: {{ quote .s3.credentialsFileKey }}
        path: credentials
{{- end }}
{{- with .s3.caSecret }}
- name: s3-ca
  secret:
    secretName: {{ quote . }}
    items:
      - key: ca.crt
        path: ca.crt
{{- end }}
{{- end }}
{{- end }}
