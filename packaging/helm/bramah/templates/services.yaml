# Gives each replica a name that stays, also before it is ready: replicas need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "bramah.fullname" . }}
  {{- include "bramah.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "bramah.selectorLabels" . | nindent 4 }}
  ports:
    - name: clients
      port: 7501
    - name: peers
      port: 7502
---
# The address for clients, which leads to the replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "bramah.fullname" . }}-clients
  {{- include "bramah.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  selector:
    {{- include "bramah.selectorLabels" . | nindent 4 }}
  ports:
    - name: clients
      port: 7501
    {{- if (.Values.consul).enabled }}
    - name: consul
      port: 8500
    {{- end }}
