{{/* Names and selectors. Volume claims and peer addresses derive from them, so they must never change. */}}

{{/* 52 characters leave room for the hash in the label controller-revision-hash. */}}
{{- define "objstore.name" -}}
{{- $default := ternary .Release.Name (printf "%s-objstore" .Release.Name) (contains "objstore" .Release.Name) -}}
{{- .Values.fullnameOverride | default $default | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "objstore.peerDomain" -}}
{{ include "objstore.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Empty for a standalone node. */}}
{{- define "objstore.isCluster" -}}
{{- if gt (int .Values.storage.nodes) 1 }}true{{ end -}}
{{- end -}}

{{- define "objstore.selector" -}}
app.kubernetes.io/name: objstore
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "objstore.storageSelector" -}}
{{ include "objstore.selector" . }}
app.kubernetes.io/component: storage
{{- end -}}

{{- define "objstore.gatewaySelector" -}}
{{ include "objstore.selector" . }}
app.kubernetes.io/component: gateway
{{- end -}}

{{- define "objstore.labels" -}}
{{ include "objstore.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}
