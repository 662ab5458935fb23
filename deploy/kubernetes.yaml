# The memory, /dev/shm and storage below fit a million saved searches: see docs/operations/sizing.md.
apiVersion: v1
kind: Service
metadata:
  name: pubsub-cluster
spec:
  clusterIP: None
  selector:
    app: pubsub-cluster
  ports:
    - name: http
      port: 8080
      targetPort: http
    - name: clients
      port: 7700
      targetPort: clients
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pubsub-cluster
data:
  cluster.toml: |
    # Your settings, which override the options below: see docs/reference/configuration.md.
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pubsub-cluster
spec:
  serviceName: pubsub-cluster
  replicas: 1 # a second pod would be another cluster, with other subscriptions
  selector:
    matchLabels:
      app: pubsub-cluster
  template:
    metadata:
      labels:
        app: pubsub-cluster
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false # their variables would begin with PUBSUB_CLUSTER_, like our own
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each mount opens every file to the group again.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: pubsub-cluster
          image: pubsub-cluster # built from the Dockerfile beside this file
          args:
            - pubsub-cluster
            - start
            - --http=0.0.0.0:8080
            - --listen=tcp://0.0.0.0:7700
            - --site-credentials=/volume/site.json
            - --log-format=json
            - --no-pin # other pods share the node's CPUs
            - --overrides=/etc/pubsub-cluster/cluster.toml
          ports:
            - name: http
              containerPort: 8080
            - name: clients
              containerPort: 7700
          resources:
            requests: { cpu: "2", memory: 5Gi }
            limits: { cpu: "2", memory: 5Gi } # the limits set the number of workers
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          startupProbe: # an hour: an upgrade may compile a large catalogue again
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            timeoutSeconds: 5
          # It asks the coordinator itself. It has no --check, because a restart does not repair a full disk.
          livenessProbe:
            exec:
              command: [pubsub-cluster, status]
            periodSeconds: 30
            timeoutSeconds: 30
            failureThreshold: 4
          volumeMounts:
            - { name: data, mountPath: /volume }
            - { name: shm, mountPath: /dev/shm }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /etc/pubsub-cluster }
      volumes:
        - name: config
          configMap: { name: pubsub-cluster }
        - name: shm
          emptyDir: { medium: Memory, sizeLimit: 2Gi } # it counts towards the memory limit
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
