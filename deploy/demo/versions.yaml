# A Service for each version of the catalog, to which routes can send requests.
---
apiVersion: v1
kind: Service
metadata: {name: catalog-v1}
spec:
  selector: {app: catalog, version: v1}
  ports: [{name: http, port: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: catalog-v2}
spec:
  selector: {app: catalog, version: v2}
  ports: [{name: http, port: 8080}]
