# One of several clusters whose nodes reach each other, but whose pods do not: see docs/guides/kubernetes.md.
# Make a copy of this directory, beside it, for each cluster. No real cluster has run these files.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches: [{ path: host-ports.yaml }]
images: [{ name: edgeproxy, newName: registry.example.com/edgeproxy, newTag: 2.0.0 }]
replicas: [{ name: edgeproxy, count: 3 }] # each needs a node of its own
configMapGenerator:
  - name: edgeproxy
    behavior: merge
    literals:
      - EDGEPROXY_REGION=eu # a different one in each cluster
      - EDGEPROXY_JOIN=edgeproxy-peers,pops.example.com # the second name resolves to nodes of all clusters
