# A cell of three replicas, for Kubernetes 1.31 and later: kubectl apply --filename packaging/kubernetes/bramah.yaml
# `cargo xtask helm --write` generates this file from packaging/helm/bramah. docs/kubernetes.md explains both.

# Gives each replica a name that stays, also before it is ready: replicas need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: bramah
  labels:
    app.kubernetes.io/name: bramah
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: bramah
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
  name: bramah-clients
  labels:
    app.kubernetes.io/name: bramah
spec:
  selector:
    app.kubernetes.io/name: bramah
  ports:
    - name: clients
      port: 7501
---
# Maintenance of nodes stops one replica at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bramah
  labels:
    app.kubernetes.io/name: bramah
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: bramah
---
# Without TLS, replicas do not authenticate each other, so nobody else may reach their peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bramah
  labels:
    app.kubernetes.io/name: bramah
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: bramah
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: 7501
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: bramah
      ports:
        - port: 7502
---
# An update stops no replica while another is down or stopping. Deletions by anybody else are not affected.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: bramah-update-pods
  labels:
    app.kubernetes.io/name: bramah
    app.kubernetes.io/component: update-guard
spec:
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: bramah
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
    - name: of-a-ready-pod
      expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  paramKind: { apiVersion: v1, kind: Pod }
  validations:
    - expression: >-
        params.metadata.name == oldObject.metadata.name
        || params.metadata.?generateName != oldObject.metadata.?generateName
        || (!has(params.metadata.deletionTimestamp)
        && params.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True'))
      messageExpression: "'this replica keeps running while ' + params.metadata.name + ' is down'"
---
# Nor does it stop a replica while the pod of another is missing, which only the count in the budget shows.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: bramah-update-count
  labels:
    app.kubernetes.io/name: bramah
    app.kubernetes.io/component: update-guard
spec:
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: bramah
  matchConditions:
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
    - name: of-a-ready-pod
      expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  paramKind: { apiVersion: policy/v1, kind: PodDisruptionBudget }
  # Otherwise nobody could delete these pods while the API server has no copy of the budgets.
  failurePolicy: Ignore
  validations:
    - expression: >-
        oldObject.metadata.generateName != params.metadata.name + '-'
        || params.status.currentHealthy >= params.status.expectedPods
      message: this replica keeps running while another is down
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: bramah-update-pods
  labels:
    app.kubernetes.io/name: bramah
    app.kubernetes.io/component: update-guard
spec:
  policyName: bramah-update-pods
  validationActions: [Deny]
  paramRef:
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: bramah
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: bramah-update-count
  labels:
    app.kubernetes.io/name: bramah
    app.kubernetes.io/component: update-guard
spec:
  policyName: bramah-update-count
  validationActions: [Deny]
  paramRef:
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: bramah
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bramah
  labels:
    app.kubernetes.io/name: bramah
spec:
  serviceName: bramah
  replicas: 3
  # The pod bramah-1 runs replica 1, and so on.
  ordinals:
    start: 1
  # A replica is ready once the cell has a leader, for which a majority must run.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without this, a pod that is deleted during an update may come back in its old version.
    rollingUpdate:
      partition: 0
  # An update continues with the next replica only after this time.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: bramah
  template:
    metadata:
      labels:
        app.kubernetes.io/name: bramah
    spec:
      # More than `stop_timeout`.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Each replica has a node of its own, so that the loss of a node is the loss of one replica.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: bramah
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: bramah
      containers:
        - name: bramah
          image: bramah:0.1.3
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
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
              value: "main"
            - name: BRAMAH_BOOTSTRAP
              value: "true"
            - name: BRAMAH_MEMBERS
              value: >-
                1=bramah-1.bramah.$(POD_NAMESPACE).svc:7502/bramah-1.bramah.$(POD_NAMESPACE).svc:7501,
                2=bramah-2.bramah.$(POD_NAMESPACE).svc:7502/bramah-2.bramah.$(POD_NAMESPACE).svc:7501,
                3=bramah-3.bramah.$(POD_NAMESPACE).svc:7502/bramah-3.bramah.$(POD_NAMESPACE).svc:7501
          ports:
            - name: clients
              containerPort: 7501
            - name: peers
              containerPort: 7502
          # A replica reads or restores all its data before it answers.
          startupProbe:
            httpGet: { path: /livez, port: clients }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          readinessProbe:
            httpGet: { path: /readyz, port: clients }
            periodSeconds: 5
            timeoutSeconds: 5
          # A replica that only lacks a leader is not restarted.
          livenessProbe:
            httpGet: { path: /livez, port: clients }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A limit for the CPU would make a replica miss heartbeats.
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/bramah
            # For commands that `kubectl exec` runs.
            - name: bramah-tmp
              mountPath: /tmp
      volumes:
        - name: bramah-tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 10Gi
