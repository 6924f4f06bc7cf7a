{{/* The parts that the pods share. */}}

{{/* Takes a list: the root context, and .Values.storage or .Values.gateways. */}}
{{- define "objstore.podSpec" -}}
{{- $root := first . -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson $root.Values.podSecurityContext }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $field, $value := pick (last .) "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "objstore.program" -}}
{{- $image := .Values.image -}}
name: objstore
image: "{{ $image.repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}"
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{- define "objstore.container" -}}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.existingSecret) -}}
{{ include "objstore.program" . }}
ports:
  - {name: s3, containerPort: 9000}
  - {name: console, containerPort: 9001}
{{- /* `live` also succeeds during a long recovery, and while the node waits for its peers. */}}
startupProbe:
  httpGet: {path: /_/health/live, port: s3, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 150
livenessProbe:
  httpGet: {path: /_/health/live, port: s3, scheme: {{ $scheme }}}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 12
readinessProbe:
  httpGet: {path: /_/health/ready, port: s3, scheme: {{ $scheme }}}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 3
{{- end -}}

{{/* The settings that the chart derives from other values, as JSON. */}}
{{- define "objstore.derivedSettings" -}}
{{- $settings := dict "address" ":9000" "console_address" ":9001" -}}
{{- if .Values.rootKeys.existingSecret -}}
{{- $_ := set $settings "root_access_key_file" "/etc/objstore/root/access-key" -}}
{{- $_ := set $settings "root_secret_key_file" "/etc/objstore/root/secret-key" -}}
{{- end -}}
{{- if include "objstore.isCluster" . -}}
{{- $_ := set $settings "cluster_secret_file" "/etc/objstore/cluster/cluster.key" -}}
{{- end -}}
{{- if .Values.tls.existingSecret -}}
{{- $_ := set $settings "tls_cert" "/etc/objstore/tls/tls.crt" -}}
{{- $_ := set $settings "tls_key" "/etc/objstore/tls/tls.key" -}}
{{- end -}}
{{- if (.Values.backup).enabled -}}
{{- $_ := set $settings "backup_interval_s" .Values.backup.interval -}}
{{- end -}}
{{- with .Values.ingress -}}
{{- if .enabled -}}
{{- $_ := set $settings "domains" .host -}}
{{- $_ := set $settings "public_url" (printf "%s://%s" (ternary "http" "https" (empty .tlsSecret)) .host) -}}
{{- end -}}
{{- end -}}
{{- toJson $settings -}}
{{- end -}}

{{- define "objstore.env" -}}
{{- range $name, $value := mergeOverwrite (include "objstore.derivedSettings" . | fromJson) .Values.settings }}
- name: OBJSTORE_{{ upper $name }}
  {{- if kindIs "slice" $value }}
  value: {{ join "," $value | quote }}
  {{- else if kindIs "string" $value }}
  value: {{ quote $value }}
  {{- else }}
  {{- /* `quote` alone would print a large number with an exponent. */}}
  value: {{ toJson $value | quote }}
  {{- end }}
{{- end }}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The drives of a storage pod, as JSON. `argument` names one to `serve` and `backup`. */}}
{{- define "objstore.drives" -}}
{{- $drives := list -}}
{{- range until (int .Values.persistence.drives) -}}
{{- $path := printf "/data/%d" . -}}
{{- $drive := dict "name" (printf "drive-%d" .) "path" $path "argument" $path -}}
{{- $drives = append $drives (merge $drive (pick $.Values.persistence "size" "storageClass")) -}}
{{- end -}}
{{- range until (int (.Values.catalog).drives) -}}
{{- $path := printf "/catalog/%d" . -}}
{{- $drive := dict "name" (printf "catalog-%d" .) "path" $path "argument" (printf "--catalog-dir=%s" $path) -}}
{{- $drives = append $drives (merge $drive (pick $.Values.catalog "size" "storageClass")) -}}
{{- end -}}
{{- toJson $drives -}}
{{- end -}}

{{/* The mounted Secrets by volume name, as JSON. `fields` maps file names to fields of the Secret. */}}
{{- define "objstore.secrets" -}}
{{- $secrets := dict -}}
{{- with .Values.rootKeys -}}
{{- if .existingSecret -}}
{{- $fields := dict "access-key" .accessKeyField "secret-key" .secretKeyField -}}
{{- $_ := set $secrets "root" (dict "name" .existingSecret "fields" $fields) -}}
{{- end -}}
{{- end -}}
{{- if include "objstore.isCluster" . -}}
{{- $fields := dict "cluster.key" .Values.clusterSecret.field -}}
{{- $_ := set $secrets "cluster" (dict "name" .Values.clusterSecret.existingSecret "fields" $fields) -}}
{{- end -}}
{{- with .Values.tls.existingSecret -}}
{{- $_ := set $secrets "tls" (dict "name" . "fields" (dict "tls.crt" "tls.crt" "tls.key" "tls.key")) -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{- define "objstore.volumes" -}}
- {name: tmp, emptyDir: {}}
{{- range $volume, $secret := include "objstore.secrets" . | fromJson }}
- name: {{ $volume }}
  secret:
    secretName: {{ quote $secret.name }}
    defaultMode: 288 # 0440
    items:
      {{- range $file, $field := $secret.fields }}
      - {key: {{ quote $field }}, path: {{ $file }}}
      {{- end }}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "objstore.volumeMounts" -}}
- {name: tmp, mountPath: /tmp}
{{- range $volume, $_ := include "objstore.secrets" . | fromJson }}
- {name: {{ $volume }}, mountPath: /etc/objstore/{{ $volume }}, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end -}}
