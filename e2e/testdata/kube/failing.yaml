apiVersion: batch/v1
kind: Job
metadata: {name: steps}
spec:
  completions: 3
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      securityContext: {runAsUser: 1000}
      containers:
      - name: work
        image: shell:1
        env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
        command: [sh, -c, 'until [ -e /dev/shm/ready ]; do sleep 0.1; done; echo "bad password $PASSWORD" >/dev/termination-log; touch /dev/shm/failed; exit 1']
        securityContext: {readOnlyRootFilesystem: true}
      - name: upload
        image: shell:1
        command: [sh, -c, 'trap "echo stopped; exit" TERM; touch /dev/shm/ready; until [ -e /dev/shm/failed ]; do sleep 0.1; done; sleep 2; echo finished']
