# POPs in one cluster of Kubernetes 1.30 or newer: see docs/guides/kubernetes.md. No real cluster has run these files.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [base]
images: [{ name: edgeproxy, newName: registry.example.com/edgeproxy, newTag: 2.0.0 }]
replicas: [{ name: edgeproxy, count: 3 }]
configMapGenerator: # a change restarts the pods one by one
  - name: edgeproxy
    behavior: merge
    literals:
      - EDGEPROXY_REGION=eu
