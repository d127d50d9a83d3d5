apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates: [{metadata: {name: data}}]
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: secret, secret: {secretName: db, defaultMode: 0555}}]
      initContainers:
      - {name: init, image: "shell:1", command: [sh, -c, "echo init >>/data/log"], volumeMounts: [{name: data, mountPath: /data}]}
      containers:
      - name: main
        image: shell:1
        command: [sh, -c, "echo main >>/data/log; sync; hostname >/tmp/index.html; exec httpd -f -h /tmp"]
        volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /secret}]
      - {name: helper, image: "shell:1", command: [sleep, "9999"]}
---
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {run: "#!/bin/sh\necho executed\n", password: hunter2hunter2}}
---
{apiVersion: v1, kind: Service, metadata: {name: second}, spec: {selector: {statefulset.kubernetes.io/pod-name: db-1}, ports: [{port: 80}]}}
