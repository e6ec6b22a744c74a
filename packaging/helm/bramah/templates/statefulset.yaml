{{- $_ := include "bramah.checks" . }}
{{- $name := include "bramah.fullname" . }}
{{- $replicas := int .Values.replicas }}
{{- $scheme := empty (include "bramah.tlsSecret" .) | ternary "" ", scheme: HTTPS" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $replicas }}
  # The pod {{ $name }}-1 runs replica 1, and so on.
  ordinals:
    start: 1
  # A replica is ready once the cell has a leader, for which a majority must run.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.updates.strategy }}
    {{- if eq .Values.updates.strategy "RollingUpdate" }}
    # Without this, a pod that is deleted during an update may come back in its old version.
    rollingUpdate:
      partition: 0
    {{- end }}
  # An update continues with the next replica only after this time.
  minReadySeconds: {{ int .Values.updates.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "bramah.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      {{- /* No label has a version, so that a new chart alone restarts no replica. */}}
      labels:
        {{- include "bramah.selectorLabels" . | nindent 8 }}
        {{- with merge (dict) .Values.podLabels .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- $annotations := merge (dict) .Values.podAnnotations }}
      {{- range $index, $priority := .Values.leaderPriorities }}
      {{- $_ := set $annotations (printf "bramah-replica-%d" (add1 $index)) (printf "leader_priority = %d" (int $priority)) }}
      {{- end }}
      {{- with $annotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # More than `stop_timeout`.
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- include "bramah.pod" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey .Values.affinity "podAntiAffinity") }}
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinity "required" }}
          # Each replica has a node of its own, so that the loss of a node is the loss of one replica.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "bramah.selectorLabels" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "bramah.selectorLabels" . | nindent 20 }}
          {{- end }}
        {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "bramah.selectorLabels" . | nindent 14 }}
        {{- end }}
      containers:
        - name: bramah
          {{- include "bramah.container" . | nindent 10 }}
          args: ["server"]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: BRAMAH_REPLICA
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: BRAMAH_CELL
              value: {{ quote .Values.cell }}
            {{- if .Values.bootstrap }}
            - name: BRAMAH_BOOTSTRAP
              value: "true"
            {{- end }}
            - name: BRAMAH_MEMBERS
              value: >-
                {{- range $number := untilStep 1 (add1 $replicas | int) 1 }}
                {{- $host := printf "%s-%d.%s.$(POD_NAMESPACE).svc" $name $number $name }}
                {{ $number }}={{ $host }}:7502/{{ $host }}:7501{{ if lt $number $replicas }},{{ end }}
                {{- end }}
            {{- with include "bramah.replica.env" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
          ports:
            - name: clients
              containerPort: 7501
            - name: peers
              containerPort: 7502
            {{- if (.Values.consul).enabled }}
            - name: consul
              containerPort: 8500
            {{- end }}
          # A replica reads or restores all its data before it answers.
          startupProbe:
            httpGet: { path: /livez, port: clients{{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div (add (int .Values.startupSeconds) 4) 5 }}
          readinessProbe:
            httpGet: { path: /readyz, port: clients{{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
          # A replica that only lacks a leader is not restarted.
          livenessProbe:
            httpGet: { path: /livez, port: clients{{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A limit for the CPU would make a replica miss heartbeats.
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: {{ .Values.persistence.name }}
              mountPath: /var/lib/bramah
            {{- with include "bramah.replica.mounts" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
      {{- with include "bramah.replica.volumes" . | trim }}
      volumes:
        {{- . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: {{ .Values.persistence.name }}
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
