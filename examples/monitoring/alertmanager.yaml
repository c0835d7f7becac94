apiVersion: apps/v1
kind: Deployment
metadata:
  name: alertmanager
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: alertmanager}
  template:
    metadata:
      labels: {app.kubernetes.io/name: alertmanager}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: alertmanager
        image: prom/alertmanager:v0.28.1
        args:
        - --config.file=/etc/alertmanager/config/alertmanager.yml
        - --storage.path=/alertmanager
        - --cluster.listen-address=
        ports:
        - {name: http, containerPort: 9093}
        startupProbe:
          httpGet: {path: /-/ready, port: http}
          periodSeconds: 2
          failureThreshold: 300
        readinessProbe:
          httpGet: {path: /-/ready, port: http}
          timeoutSeconds: 5
        livenessProbe:
          httpGet: {path: /-/healthy, port: http}
          timeoutSeconds: 5
          failureThreshold: 6
        resources:
          requests: {cpu: 10m, memory: 32Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /etc/alertmanager/config}
        - {name: secrets, mountPath: /etc/alertmanager/secrets}
        - {name: data, mountPath: /alertmanager}
      volumes:
      - name: config
        configMap: {name: alertmanager}
      - name: secrets
        secret: {secretName: alertmanager, optional: true}
      - name: data
        emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: alertmanager
spec:
  selector: {app.kubernetes.io/name: alertmanager}
  ports:
  - {name: http, port: 9093, targetPort: http}
