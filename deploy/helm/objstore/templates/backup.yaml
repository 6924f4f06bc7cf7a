{{- if (.Values.backup).enabled }}
{{- $name := include "objstore.name" . -}}
{{- $isCluster := include "objstore.isCluster" . -}}
{{- $backup := .Values.backup -}}
{{- $drives := ternary (include "objstore.drives" . | fromJsonArray) list (empty $isCluster) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | trunc 45 | trimSuffix "-" }}-backup
  labels: {{- include "objstore.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # Each incomplete attempt would count toward --keep.
      backoffLimit: 0
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          # Another name than the servers', so that no Service selects this pod.
          labels:
            app.kubernetes.io/name: objstore-backup
            app.kubernetes.io/instance: {{ quote .Release.Name }}
        spec:
          {{- include "objstore.podSpec" (list . .Values.storage) | nindent 10 }}
          restartPolicy: Never
          {{- if not $isCluster }}
          # It shares the server's volumes and file locks.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {{- include "objstore.storageSelector" . | nindent 22 }}
          {{- end }}
          containers:
            - {{ include "objstore.program" . | indent 14 | trim }}
              args:
                - sh
                - -c
                - |
                  {{- if $isCluster }}
                  # Any node that responds will do.
                  export OBJSTORE_CLUSTER_SECRET_FILE=/etc/objstore/cluster/cluster.key
                  for pod in {{ until (int .Values.storage.nodes) | join " " }}; do
                    export OBJSTORE_PEER_ADDRESS={{ $name }}-$pod.{{ include "objstore.peerDomain" . }}:9002
                    objstore-node cluster status
                    [ $? -ge 2 ] || break
                  done
                  {{- end }}
                  # Images up to 0.5.0 lack these options.
                  if objstore-node backup --help | grep -q -e --one-copy; then
                    set -- "$@" --progress{{ if dig "oneCopy" true $backup }} --one-copy{{ end }}
                  fi
                  exec objstore-node "$0" "$@"
                - backup
                - --to=/backup/{{ $name }}
                - --keep={{ int $backup.keep }}
                {{- range $drives }}
                - {{ .argument }}
                {{- end }}
                {{- range $backup.excludeBuckets }}
                - {{ printf "--exclude-bucket=%s" . | quote }}
                {{- end }}
                {{- range $backup.extraArgs }}
                - {{ quote . }}
                {{- end }}
              env: {{ toJson .Values.extraEnv }}
              resources: {{ toJson $backup.resources }}
              volumeMounts:
                - {name: objstore-backup, mountPath: /backup}
                {{- range $drives }}
                - {name: {{ .name }}, mountPath: {{ .path }}}
                {{- end }}
                {{- include "objstore.volumeMounts" . | nindent 16 }}
          volumes:
            - {name: objstore-backup, persistentVolumeClaim: {claimName: {{ quote $backup.existingClaim }}}}
            {{- range $drives }}
            - {name: {{ .name }}, persistentVolumeClaim: {claimName: {{ .name }}-{{ $name }}-0}}
            {{- end }}
            {{- include "objstore.volumes" . | nindent 12 }}
{{- end }}
