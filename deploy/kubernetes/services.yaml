# Each node under its own name, before it is ready too: controllers elect each other while none is ready.
apiVersion: v1
kind: Service
metadata: {name: controllers, labels: {app.kubernetes.io/name: seawall}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: seawall, role: controller}
  ports: [{name: rpc, port: 9093}, {name: http, port: 9100}]
---
apiVersion: v1
kind: Service
metadata: {name: brokers, labels: {app.kubernetes.io/name: seawall}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: seawall, role: broker}
  ports: [{name: client, port: 9092}, {name: internal, port: 9094}, {name: http, port: 9100}]
---
# What clients begin with; they go on with the addresses of the brokers themselves. Pods are ready by /insync, which
# fails without controllers although the brokers serve, so this includes pods that are not ready.
apiVersion: v1
kind: Service
metadata: {name: bootstrap, labels: {app.kubernetes.io/name: seawall}}
spec:
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: seawall, role: broker}
  ports: [{name: client, port: 9092, targetPort: client}]
