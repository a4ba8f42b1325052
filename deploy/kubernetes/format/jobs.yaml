# Once in a cluster's life: each node's volume, and the job that formats it. Never apply this to replace a lost volume:
# docs/operations/replace-disk.md says how a lost disk is replaced.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-controller-dc1-0, labels: {app.kubernetes.io/name: seawall, role: controller, dc: dc1}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: format-controller-dc1-0, labels: {app.kubernetes.io/name: seawall}}
spec:
  # A refusal is final: a volume that is formatted already stays as it is.
  backoffLimit: 0
  template:
    metadata: {labels: {app.kubernetes.io/name: seawall}}
    spec:
      restartPolicy: Never
      nodeSelector: {topology.kubernetes.io/zone: zone-1}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: format
          image: seawall:local
          args:
            - "format"
            - "controller"
            - "--config"
            - "/etc/seawall/controller.toml"
            - "-X"
            - "node.id=1"
            - "--cluster-id"
            - "$(CLUSTER_ID)"
            - "-X"
            - "voters=$(VOTERS)"
          env:
            - {name: CLUSTER_ID, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: CLUSTER_ID}}}
            - {name: VOTERS, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: VOTERS}}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/seawall}
            - {name: config, mountPath: /etc/seawall, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-controller-dc1-0}}
        - {name: config, configMap: {name: seawall-nodes}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-controller-dc2-0, labels: {app.kubernetes.io/name: seawall, role: controller, dc: dc2}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: format-controller-dc2-0, labels: {app.kubernetes.io/name: seawall}}
spec:
  # A refusal is final: a volume that is formatted already stays as it is.
  backoffLimit: 0
  template:
    metadata: {labels: {app.kubernetes.io/name: seawall}}
    spec:
      restartPolicy: Never
      nodeSelector: {topology.kubernetes.io/zone: zone-2}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: format
          image: seawall:local
          args:
            - "format"
            - "controller"
            - "--config"
            - "/etc/seawall/controller.toml"
            - "-X"
            - "node.id=2"
            - "--cluster-id"
            - "$(CLUSTER_ID)"
            - "-X"
            - "voters=$(VOTERS)"
          env:
            - {name: CLUSTER_ID, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: CLUSTER_ID}}}
            - {name: VOTERS, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: VOTERS}}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/seawall}
            - {name: config, mountPath: /etc/seawall, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-controller-dc2-0}}
        - {name: config, configMap: {name: seawall-nodes}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-controller-dc3-0, labels: {app.kubernetes.io/name: seawall, role: controller, dc: dc3}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: format-controller-dc3-0, labels: {app.kubernetes.io/name: seawall}}
spec:
  # A refusal is final: a volume that is formatted already stays as it is.
  backoffLimit: 0
  template:
    metadata: {labels: {app.kubernetes.io/name: seawall}}
    spec:
      restartPolicy: Never
      nodeSelector: {topology.kubernetes.io/zone: zone-3}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: format
          image: seawall:local
          args:
            - "format"
            - "controller"
            - "--config"
            - "/etc/seawall/controller.toml"
            - "-X"
            - "node.id=3"
            - "--cluster-id"
            - "$(CLUSTER_ID)"
            - "-X"
            - "voters=$(VOTERS)"
          env:
            - {name: CLUSTER_ID, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: CLUSTER_ID}}}
            - {name: VOTERS, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: VOTERS}}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/seawall}
            - {name: config, mountPath: /etc/seawall, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-controller-dc3-0}}
        - {name: config, configMap: {name: seawall-nodes}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-broker-dc1-0, labels: {app.kubernetes.io/name: seawall, role: broker, dc: dc1}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 100Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: format-broker-dc1-0, labels: {app.kubernetes.io/name: seawall}}
spec:
  # A refusal is final: a volume that is formatted already stays as it is.
  backoffLimit: 0
  template:
    metadata: {labels: {app.kubernetes.io/name: seawall}}
    spec:
      restartPolicy: Never
      nodeSelector: {topology.kubernetes.io/zone: zone-1}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: format
          image: seawall:local
          args:
            - "format"
            - "broker"
            - "--config"
            - "/etc/seawall/broker.toml"
            - "-X"
            - "node.id=10"
            - "--cluster-id"
            - "$(CLUSTER_ID)"
          env:
            - {name: CLUSTER_ID, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: CLUSTER_ID}}}
            - {name: VOTERS, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: VOTERS}}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/seawall}
            - {name: config, mountPath: /etc/seawall, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-broker-dc1-0}}
        - {name: config, configMap: {name: seawall-nodes}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-broker-dc2-0, labels: {app.kubernetes.io/name: seawall, role: broker, dc: dc2}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 100Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: format-broker-dc2-0, labels: {app.kubernetes.io/name: seawall}}
spec:
  # A refusal is final: a volume that is formatted already stays as it is.
  backoffLimit: 0
  template:
    metadata: {labels: {app.kubernetes.io/name: seawall}}
    spec:
      restartPolicy: Never
      nodeSelector: {topology.kubernetes.io/zone: zone-2}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: format
          image: seawall:local
          args:
            - "format"
            - "broker"
            - "--config"
            - "/etc/seawall/broker.toml"
            - "-X"
            - "node.id=20"
            - "--cluster-id"
            - "$(CLUSTER_ID)"
          env:
            - {name: CLUSTER_ID, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: CLUSTER_ID}}}
            - {name: VOTERS, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: VOTERS}}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/seawall}
            - {name: config, mountPath: /etc/seawall, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-broker-dc2-0}}
        - {name: config, configMap: {name: seawall-nodes}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-broker-dc3-0, labels: {app.kubernetes.io/name: seawall, role: broker, dc: dc3}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 100Gi}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: format-broker-dc3-0, labels: {app.kubernetes.io/name: seawall}}
spec:
  # A refusal is final: a volume that is formatted already stays as it is.
  backoffLimit: 0
  template:
    metadata: {labels: {app.kubernetes.io/name: seawall}}
    spec:
      restartPolicy: Never
      nodeSelector: {topology.kubernetes.io/zone: zone-3}
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: format
          image: seawall:local
          args:
            - "format"
            - "broker"
            - "--config"
            - "/etc/seawall/broker.toml"
            - "-X"
            - "node.id=30"
            - "--cluster-id"
            - "$(CLUSTER_ID)"
          env:
            - {name: CLUSTER_ID, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: CLUSTER_ID}}}
            - {name: VOTERS, valueFrom: {configMapKeyRef: {name: seawall-cluster, key: VOTERS}}}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/seawall}
            - {name: config, mountPath: /etc/seawall, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-broker-dc3-0}}
        - {name: config, configMap: {name: seawall-nodes}}
