# Three nodes in Kubernetes. docs/operate.md says how to create the image and the secret.
apiVersion: v1
kind: Service
metadata:
  name: stegcluster
spec:
  clusterIP: None
  # A node is ready only once it has found the others, so they need their names before that.
  publishNotReadyAddresses: true
  selector: {app: stegcluster}
  ports:
    - {name: http, port: 8081}
    - {name: raft, port: 5001}
---
# For clients. It leads only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: stegcluster-client
spec:
  selector: {app: stegcluster}
  ports:
    - {name: http, port: 8081}
---
# Two of the three nodes are a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: stegcluster
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: stegcluster}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: stegcluster
spec:
  serviceName: stegcluster
  replicas: 3
  # By default, the second pod starts only when the first is ready. But the first waits for the other two.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: stegcluster}
  template:
    metadata:
      labels: {app: stegcluster}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: stegcluster}
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        # Otherwise each start would make the node's private files writable for the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          # Replace this with the name of the image in your registry.
          image: stegcluster
          imagePullPolicy: IfNotPresent
          args: [serve, --data-dir, /data/node, --cluster-secret-file, /keys/secret, --tokens, /keys/tokens]
          env:
            - name: STEGCLUSTER_ID
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: STEGCLUSTER_PEERS
              value: "stegcluster-0=stegcluster-0.stegcluster,stegcluster-1=stegcluster-1.stegcluster,stegcluster-2=stegcluster-2.stegcluster"
            # For commands that you run with `kubectl exec`.
            - name: STEGCLUSTER_TOKEN_FILE
              value: /keys/token
          readinessProbe:
            httpGet: {path: /readyz, port: 8081}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: 8081}
            timeoutSeconds: 5
          resources:
            # The node plans with three quarters of this memory.
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: keys, mountPath: /keys}
      volumes:
        - name: keys
          secret: {secretName: stegcluster, defaultMode: 0400}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # Every node has the reference of every image, which takes about 300 kB.
          requests: {storage: 20Gi}
