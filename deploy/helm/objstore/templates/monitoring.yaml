{{- $name := include "objstore.name" . -}}
{{- $monitoring := .Values.monitoring -}}
{{- $labels := mergeOverwrite (include "objstore.labels" . | fromYaml) $monitoring.labels -}}
{{- if $monitoring.serviceMonitor.enabled }}
---
# Selects storage pods and gateways, whether they are ready or not.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  labels:
    {{- include "objstore.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "objstore.selector" . | nindent 4 }}
  ports:
    - {name: s3, port: 9000, targetPort: s3}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels:
      {{- include "objstore.selector" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: s3
      path: /_/metrics
      interval: {{ $monitoring.serviceMonitor.interval }}
      {{- if .Values.tls.existingSecret }}
      scheme: https
      tlsConfig: {{ toJson $monitoring.serviceMonitor.tlsConfig }}
      {{- end }}
      relabelings:
        # The alerts and the dashboard select jobs whose name starts with "objstore".
        - {action: replace, targetLabel: job, replacement: objstore/{{ .Release.Namespace }}/{{ .Release.Name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if $monitoring.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec: {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing" | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels:
    {{- include "objstore.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  objstore.json: {{ .Files.Get "files/dashboard.json" | required "files/dashboard.json is missing" | toJson }}
{{- end }}
