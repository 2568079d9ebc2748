apiVersion: apps/v1
kind: StatefulSet
metadata: { name: edgeproxy }
spec:
  serviceName: edgeproxy-peers
  podManagementPolicy: Parallel # after an outage, any pod may have the latest rows
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain } # with Delete, a scale to zero would lose all rows
  selector:
    matchLabels: { app.kubernetes.io/name: edgeproxy }
  template:
    metadata:
      labels: { app.kubernetes.io/name: edgeproxy }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # their variables begin with EDGEPROXY_
      terminationGracePeriodSeconds: 55 # preStop, drain_secs, and 10 s
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
        sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }] # for ports 80 and 443
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: edgeproxy }
      # Prefers different zones. A second spread constraint would disable the one above on nodes without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: edgeproxy }
      containers:
        - name: pop
          image: edgeproxy
          args: [serve]
          envFrom: [{ configMapRef: { name: edgeproxy } }]
          env:
            - name: EDGEPROXY_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          ports:
            - { name: http, containerPort: 80 }
            - { name: https, containerPort: 443 }
            - { name: api, containerPort: 8180 }
            - { name: gossip, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: sync, containerPort: 7947, protocol: TCP }
          # With little CPU, "edgeproxy healthcheck" starts too slowly for an exec probe.
          readinessProbe: { httpGet: { path: /ready, port: 8180 }, periodSeconds: 2, timeoutSeconds: 2 }
          livenessProbe: { httpGet: { path: /health, port: 8180 }, timeoutSeconds: 5, failureThreshold: 6 }
          lifecycle:
            preStop: { sleep: { seconds: 15 } } # new clients still arrive, and SIGTERM closes the listeners
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secrets, mountPath: /secrets, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: edgeproxy, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 1Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: edgeproxy }
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # or POPs that wait for their first rows would block the drain of a node
  selector:
    matchLabels: { app.kubernetes.io/name: edgeproxy }
