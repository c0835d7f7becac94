apiVersion: apps/v1
kind: Deployment
metadata:
  name: grafana
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: grafana}
  template:
    metadata:
      labels: {app.kubernetes.io/name: grafana}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 472
        runAsGroup: 472
        fsGroup: 472
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: grafana
        image: grafana/grafana:12.1.1
        env:
        - name: GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH
          value: /etc/grafana/dashboards/mainstay-overview.json
        # Everyone who can connect may read, and nobody can log in.
        - {name: GF_AUTH_ANONYMOUS_ENABLED, value: "true"}
        - {name: GF_AUTH_ANONYMOUS_ORG_ROLE, value: Viewer}
        - {name: GF_AUTH_BASIC_ENABLED, value: "false"}
        - {name: GF_AUTH_DISABLE_LOGIN_FORM, value: "true"}
        - {name: GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION, value: "true"}
        # No requests to the internet.
        - {name: GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES, value: "false"}
        - {name: GF_ANALYTICS_CHECK_FOR_UPDATES, value: "false"}
        - {name: GF_ANALYTICS_REPORTING_ENABLED, value: "false"}
        - {name: GF_NEWS_NEWS_FEED_ENABLED, value: "false"}
        - {name: GF_PLUGINS_PREINSTALL_DISABLED, value: "true"}
        - {name: GF_PLUGINS_PUBLIC_KEY_RETRIEVAL_DISABLED, value: "true"}
        - {name: GF_SECURITY_DISABLE_GRAVATAR, value: "true"}
        - {name: GF_SNAPSHOTS_EXTERNAL_ENABLED, value: "false"}
        ports:
        - {name: http, containerPort: 3000}
        startupProbe:
          httpGet: {path: /api/health, port: http}
          periodSeconds: 2
          failureThreshold: 300
        readinessProbe:
          httpGet: {path: /api/health, port: http}
          timeoutSeconds: 5
        livenessProbe:
          httpGet: {path: /api/health, port: http}
          timeoutSeconds: 5
          failureThreshold: 6
        resources:
          requests: {cpu: 50m, memory: 128Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: datasources, mountPath: /etc/grafana/provisioning/datasources}
        - {name: providers, mountPath: /etc/grafana/provisioning/dashboards}
        - {name: dashboards, mountPath: /etc/grafana/dashboards}
        - {name: data, mountPath: /var/lib/grafana}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - name: datasources
        configMap: {name: grafana-datasources}
      - name: providers
        configMap: {name: grafana-dashboards}
      - name: dashboards
        configMap: {name: mainstay-dashboards}
      - name: data
        emptyDir: {}
      - name: tmp
        emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: grafana
spec:
  selector: {app.kubernetes.io/name: grafana}
  ports:
  - {name: http, port: 3000, targetPort: http}
