{{- if .Values.gateways.enabled -}}
{{- $name := printf "%s-gateway" (include "objstore.name" .) -}}
{{- $gateways := .Values.gateways -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  # Gateways keep their version during a canary. A Deployment that is created paused would have no pods.
  paused: {{ and (gt (int .Values.storage.partition) 0) (not (empty (lookup "apps/v1" "Deployment" .Release.Namespace $name))) }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- include "objstore.gatewaySelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "objstore.gatewaySelector" . | nindent 8 }}
      {{- with $gateways.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "objstore.podSpec" (list . $gateways) | nindent 6 }}
      terminationGracePeriodSeconds: {{ int .Values.shutdownSeconds }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "objstore.gatewaySelector" . | nindent 14 }}
      containers:
        - {{ include "objstore.container" . | indent 10 | trim }}
          args: [serve]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # The brackets are required for IPv6 and accepted for IPv4.
            - name: OBJSTORE_PEER_ADDRESS
              value: "[$(POD_IP)]:9002"
            - name: OBJSTORE_JOIN
              value: {{ include "objstore.peerDomain" . }}
            {{- include "objstore.env" . | trim | nindent 12 }}
          resources: {{ toJson $gateways.resources }}
          volumeMounts: {{- include "objstore.volumeMounts" . | nindent 12 }}
      volumes: {{- include "objstore.volumes" . | nindent 8 }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ int $gateways.minReplicas }}
  maxReplicas: {{ int $gateways.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ int $gateways.targetCPUUtilizationPercentage }}}
  behavior:
    # Scale down slowly, because a stopping gateway cuts the transfers that outlast drain_deadline_s.
    scaleDown:
      policies: [{type: Pods, value: 1, periodSeconds: 120}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "objstore.gatewaySelector" . | nindent 6 }}
{{- end }}
