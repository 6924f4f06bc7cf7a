{{- include "objstore.check" . -}}
{{- $name := include "objstore.name" . -}}
{{- $isCluster := include "objstore.isCluster" . -}}
{{- $storage := .Values.storage -}}
{{- $drives := include "objstore.drives" . | fromJsonArray -}}
{{- $stopWait := ternary 0 (int $storage.stopWaitSeconds) (empty $isCluster) -}}
{{- $setup := .Values.setup | default dict -}}
{{- $annotations := deepCopy ($storage.podAnnotations | default dict) -}}
{{- /* Unlike a ConfigMap, this leaves each pod the file that it started with, so an invalid one stops only one pod. */ -}}
{{- with $setup.file }}{{ $_ := set $annotations "objstore/setup" (trimPrefix "\ufeff" .) }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
  annotations:
    objstore/layout: {{ include "objstore.layout" . | quote }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ int $storage.nodes }}
  # No pod of a cluster becomes ready alone.
  podManagementPolicy: Parallel
  # Some Kubernetes releases ignore this with Parallel. The preStop hook is what spaces the restarts.
  minReadySeconds: {{ if $isCluster }}10{{ else }}0{{ end }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: {{ int $storage.partition }}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "objstore.storageSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "objstore.storageSelector" . | nindent 8 }}
      {{- with $annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "objstore.podSpec" (list . $storage) | nindent 6 }}
      terminationGracePeriodSeconds: {{ add $stopWait .Values.shutdownSeconds }}
      {{- if $isCluster }}
      {{- if $storage.onePerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "objstore.storageSelector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "objstore.storageSelector" . | nindent 14 }}
      {{- end }}
      containers:
        - {{ include "objstore.container" . | indent 10 | trim }}
          args: [serve{{ range $drives }}, {{ .argument }}{{ end }}]
          env:
            {{- if $isCluster }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: OBJSTORE_PEER_ADDRESS
              value: $(POD_NAME).{{ include "objstore.peerDomain" . }}:9002
            - name: OBJSTORE_JOIN
              valueFrom: {configMapKeyRef: {name: {{ $name }}-nodes, key: join}}
            {{- end }}
            {{- if $setup.file }}
            - {name: OBJSTORE_SETUP_FILE, value: /etc/objstore/setup/setup.toml}
            {{- end }}
            {{- include "objstore.env" . | trim | nindent 12 }}
          {{- with $setup.existingSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          {{- if $stopWait }}
          # A ready pod may still be catching up, so readiness alone does not show that the next one can stop.
          lifecycle:
            preStop:
              exec:
                command: [objstore-node, cluster, wait, --timeout, "{{ $stopWait }}"]
          {{- end }}
          resources: {{ toJson $storage.resources }}
          volumeMounts:
            {{- range $drives }}
            - {name: {{ .name }}, mountPath: {{ .path }}}
            {{- end }}
            {{- include "objstore.volumeMounts" . | nindent 12 }}
            {{- if $setup.file }}
            - {name: objstore-setup, mountPath: /etc/objstore/setup, readOnly: true}
            {{- end }}
      volumes:
        {{- if $setup.file }}
        - name: objstore-setup
          downwardAPI:
            items: [{path: setup.toml, fieldRef: {fieldPath: "metadata.annotations['objstore/setup']"}}]
        {{- end }}
        {{- include "objstore.volumes" . | nindent 8 }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    {{- range $drives }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ .name }}}
      spec:
        accessModes: [{{ $.Values.persistence.accessMode }}]
        {{- with .storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .size }}}
    {{- end }}
  {{- else }}
        {{- range $drives }}
        - {name: {{ .name }}, emptyDir: {sizeLimit: {{ .size }}}}
        {{- end }}
  {{- end }}
{{- if $isCluster }}
{{- $nodes := list }}
{{- range until (int $storage.nodes) }}
{{- $nodes = append $nodes (printf "%s-%d.%s" $name . (include "objstore.peerDomain" $)) }}
{{- end }}
---
# The list makes every pod a founder, however late it starts. It is outside the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "objstore.labels" . | nindent 4 }}
data:
  join: {{ join "," $nodes | quote }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "objstore.storageSelector" . | nindent 6 }}
{{- end }}
