{{- if .Values.backup.verify.enabled }}
{{- $verify := .Values.backup.verify -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "bramah.fullname" . }}-verify
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  schedule: {{ quote $verify.schedule }}
  {{- with $verify.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: {{ int $verify.activeDeadlineSeconds }}
      template:
        metadata:
          labels:
            # Another name, so that nothing takes this pod for a replica.
            app.kubernetes.io/name: {{ include "bramah.name" . }}-verify
            app.kubernetes.io/instance: {{ quote .Release.Name }}
            {{- with .Values.commonLabels }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        spec:
          restartPolicy: Never
          # As the first process of a container, the command would ignore SIGTERM.
          shareProcessNamespace: true
          {{- include "bramah.pod" . | nindent 10 }}
          {{- with .Values.affinity.nodeAffinity }}
          affinity:
            nodeAffinity:
              {{- toYaml . | nindent 14 }}
          {{- end }}
          containers:
            - name: verify
              {{- include "bramah.container" . | nindent 14 }}
              args: ["snapshot", "verify", {{ quote .Values.backup.to }}]
              env:
                - name: TMPDIR
                  value: /scratch
                {{- with include "bramah.store.env" . | trim }}
                {{- . | nindent 16 }}
                {{- end }}
                {{- with .Values.extraEnv }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              resources:
                {{- $resources := deepCopy .Values.resources }}
                {{- range $amounts := $resources }}
                {{- if and (kindIs "map" $amounts) $amounts.memory }}
                {{- $memory := $amounts.memory | toString }}
                {{- $digits := regexFind "^[0-9.]+" $memory }}
                {{- $doubled := mulf $digits 2 | printf "%.3f" | trimSuffix ".000" }}
                {{- $_ := set $amounts "memory" (print $doubled (trimPrefix $digits $memory)) }}
                {{- end }}
                {{- end }}
                {{- $verify.resources | default $resources | toYaml | nindent 16 }}
              volumeMounts:
                - name: scratch
                  mountPath: /scratch
                {{- with include "bramah.store.mounts" (dict "backup" .Values.backup "readOnly" true) | trim }}
                {{- . | nindent 16 }}
                {{- end }}
                {{- with .Values.extraVolumeMounts }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
          volumes:
            - name: scratch
              emptyDir:
                sizeLimit: {{ $verify.scratchSize | default .Values.persistence.size }}
            {{- with include "bramah.store.volumes" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraVolumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
{{- end }}
