# Three nodes of redis-failover. docs/kubernetes.md says what to change before you apply it. The pods wait until you have
# created their Secret, which is not in this file because this file is public.
apiVersion: v1
kind: ConfigMap
metadata:
  name: redis-failover
data:
  failover.toml: |
    # Clients of Redis Sentinel.
    sentinel_addr = ":26379"
    # operate_tokens_file = "/run/secrets/redis-failover/operate-tokens"

    [[group]]
    name = "sessions"
    master = "redis-0.redis.default.svc:6379"
    replicas = ["redis-1.redis.default.svc:6379", "redis-2.redis.default.svc:6379"]
---
# The nodes find each other through this service. They must do so before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: redis-failover
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: redis-failover
  ports:
    - { name: nodes, port: 12000 }
---
# Clients connect to this service, which routes to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: redis-failover-clients
spec:
  selector:
    app.kubernetes.io/name: redis-failover
  ports:
    - { name: http, port: 11000 }
    - { name: sentinel, port: 26379 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: redis-failover
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: redis-failover
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: redis-failover
spec:
  serviceName: redis-failover
  replicas: 3
  # One node alone is never ready: it waits for a second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: redis-failover
  template:
    metadata:
      labels:
        app.kubernetes.io/name: redis-failover
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: redis-failover
      containers:
        - name: redis-failover
          image: redis-failover:latest
          # A node has to restart while the registry is down, too.
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: REDIS_FAILOVER_SENTINEL_ANNOUNCE_ADDR
              value: $(POD_NAME).redis-failover.$(POD_NAMESPACE).svc:26379
            - name: REDIS_FAILOVER_CONFIG
              value: /etc/redis-failover/failover.toml
            - name: REDIS_FAILOVER_NODE_ADDR
              value: $(POD_NAME).redis-failover:12000
            - name: REDIS_FAILOVER_RAFT_CLUSTER
              value: redis-failover-0.redis-failover:12000,redis-failover-1.redis-failover:12000,redis-failover-2.redis-failover:12000
            - name: REDIS_FAILOVER_RAFT_DATA_DIR
              value: /var/lib/redis-failover/raft
            - name: REDIS_FAILOVER_CLUSTER_SECRET
              valueFrom: { secretKeyRef: { name: redis-failover, key: cluster-secret } }
          ports:
            - { name: http, containerPort: 11000 }
            - { name: nodes, containerPort: 12000 }
            - { name: sentinel, containerPort: 26379 }
          # A new pod waits until its name has its new address.
          startupProbe:
            httpGet: { path: /v1/live, port: http }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /v1/live, port: http }
            periodSeconds: 5
          readinessProbe:
            httpGet: { path: /v1/ready, port: http }
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # No CPU limit, because a throttled node delays a failover.
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          volumeMounts:
            - { name: settings, mountPath: /etc/redis-failover, readOnly: true }
            - { name: secrets, mountPath: /run/secrets/redis-failover, readOnly: true }
            - { name: data, mountPath: /var/lib/redis-failover }
      volumes:
        - name: settings
          configMap: { name: redis-failover }
        - name: secrets
          secret: { secretName: redis-failover }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 100Mi } }
