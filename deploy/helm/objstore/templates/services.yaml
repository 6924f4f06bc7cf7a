{{- $name := include "objstore.name" . -}}
{{- $serving := include (ternary "objstore.gatewaySelector" "objstore.storageSelector" .Values.gateways.enabled) . -}}
{{- $protocol := ternary "http" "https" (empty .Values.tls.existingSecret) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- $serving | nindent 4 }}
  ports:
    - {name: s3, port: {{ int .Values.service.port }}, targetPort: s3, appProtocol: {{ $protocol }}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-console
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  selector: {{- $serving | nindent 4 }}
  ports:
    - {name: console, port: 9001, targetPort: console, appProtocol: {{ $protocol }}}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "objstore.storageSelector" . | nindent 4 }}
  ports:
    - {name: peer, port: 9002, appProtocol: tcp}
    - {name: etcd-client, port: 9003, appProtocol: tcp}
    - {name: etcd-peer, port: 9004, appProtocol: tcp}
