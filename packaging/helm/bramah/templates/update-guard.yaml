{{- /*
The controller of a Parallel StatefulSet deletes the next pod of an update even while another is down, unless the
feature gate MaxUnavailableStatefulSet is on. It ignores the disruption budget. OrderedReady would wait, but would never
start a second pod, because the first is not ready alone.

The first policy looks at the other pods, so it cannot see one that is missing. The second looks at the count in the
disruption budget; that of the StatefulSet would include a pod that is stopping. The second is not enough either: once
no policy reads budgets, an API server stops watching them until it restarts, even if a policy is created again. Helm
therefore keeps the second policy. An API server always watches pods.
*/}}
{{- define "bramah.guard.metadata" -}}
{{- $root := .root -}}
name: {{ include "bramah.guard.name" . }}
labels:
  {{- include "bramah.labels" $root | nindent 2 }}
  app.kubernetes.io/component: update-guard
{{- if and (eq .part "count") (not $root.Values.plainManifest) }}
annotations:
  helm.sh/resource-policy: keep
{{- end }}
{{- end }}

{{- define "bramah.guard.name" -}}
{{ include "bramah.fullname" .root }}-update-{{ .part }}{{ if not .root.Values.plainManifest }}.{{ .root.Release.Namespace }}{{ end }}
{{- end }}

{{- define "bramah.guard.match" -}}
matchConstraints:
  resourceRules:
    - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
  objectSelector:
    matchLabels:
      {{- include "bramah.selectorLabels" . | nindent 6 }}
  {{- if not .Values.plainManifest }}
  namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: {{ quote .Release.Namespace }}
  {{- end }}
matchConditions:
  - name: by-the-controller
    expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
  - name: of-a-ready-pod
    expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
{{- end }}

{{- define "bramah.guard.binding" -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- include "bramah.guard.metadata" . | nindent 2 }}
spec:
  policyName: {{ include "bramah.guard.name" . }}
  validationActions: [Deny]
  paramRef:
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        {{- include "bramah.selectorLabels" .root | nindent 8 }}
{{- end }}

{{- define "bramah.isGuarded" -}}
{{- if and .Values.updates.guard (eq .Values.updates.strategy "RollingUpdate") (gt (int .Values.replicas) 1) }}true{{ end }}
{{- end }}

{{- if include "bramah.isGuarded" . }}
{{- $pods := dict "root" . "part" "pods" }}
{{- $count := dict "root" . "part" "count" -}}
# An update stops no replica while another is down or stopping. Deletions by anybody else are not affected.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "bramah.guard.metadata" $pods | nindent 2 }}
spec:
  {{- include "bramah.guard.match" . | nindent 2 }}
  paramKind: { apiVersion: v1, kind: Pod }
  validations:
    - expression: >-
        params.metadata.name == oldObject.metadata.name
        || params.metadata.?generateName != oldObject.metadata.?generateName
        || (!has(params.metadata.deletionTimestamp)
        && params.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True'))
      messageExpression: "'this replica keeps running while ' + params.metadata.name + ' is down'"
---
{{ include "bramah.guard.binding" $pods }}
---
# Nor does it stop a replica while the pod of another is missing, which only the count in the budget shows.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- include "bramah.guard.metadata" $count | nindent 2 }}
spec:
  {{- include "bramah.guard.match" . | nindent 2 }}
  paramKind: { apiVersion: policy/v1, kind: PodDisruptionBudget }
  # Otherwise nobody could delete these pods while the API server has no copy of the budgets.
  failurePolicy: Ignore
  validations:
    - expression: >-
        oldObject.metadata.generateName != params.metadata.name + '-'
        || params.status.currentHealthy >= params.status.expectedPods
      message: this replica keeps running while another is down
---
{{ include "bramah.guard.binding" $count }}
{{- end }}
