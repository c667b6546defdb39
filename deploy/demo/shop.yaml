# The shop of docs/howto/kubernetes.md, written as if there were no mesh: only their names say what its ports speak.
# Its programs are in raftmesh's image, whose own user is that of the sidecar. The guide adds your registry to its name.
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: storefront}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      containers:
      - name: app
        image: raftmesh
        command: [python, -m, raftmesh.demo.shop, web]
        securityContext: {runAsUser: 1000}
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: http}, periodSeconds: 2}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cart}
---
apiVersion: v1
kind: Service
metadata: {name: cart}
spec:
  selector: {app: cart}
  ports: [{name: grpc, port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart}
spec:
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart}}
    spec:
      serviceAccountName: cart
      containers:
      - name: app
        image: raftmesh
        command: [python, -m, raftmesh.demo.shop, cart]
        securityContext: {runAsUser: 1000}
        ports: [{name: grpc, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: grpc}, periodSeconds: 2}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: catalog}
---
apiVersion: v1
kind: Service
metadata: {name: catalog}
spec:
  selector: {app: catalog}
  ports: [{name: http, port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: catalog-v1}
spec:
  selector: {matchLabels: {app: catalog, version: v1}}
  template:
    metadata: {labels: {app: catalog, version: v1}}
    spec:
      serviceAccountName: catalog
      containers:
      - name: app
        image: raftmesh
        command: [python, -m, raftmesh.demo.shop, catalog, --version=v1]
        securityContext: {runAsUser: 1000}
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: http}, periodSeconds: 2}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: catalog-v2}
spec:
  selector: {matchLabels: {app: catalog, version: v2}}
  template:
    metadata: {labels: {app: catalog, version: v2}}
    spec:
      serviceAccountName: catalog
      containers:
      - name: app
        image: raftmesh
        command: [python, -m, raftmesh.demo.shop, catalog, --version=v2]
        securityContext: {runAsUser: 1000}
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: http}, periodSeconds: 2}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: shopper}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shopper}
spec:
  selector: {matchLabels: {app: shopper}}
  template:
    metadata: {labels: {app: shopper}}
    spec:
      serviceAccountName: shopper
      containers:
      - name: app
        image: raftmesh
        command: [python, -m, raftmesh.demo.shop, shopper]
        securityContext: {runAsUser: 1000}
