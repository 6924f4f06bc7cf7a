{{/*
Checks that stop an install or upgrade before it changes anything. Those that use `lookup` compare with the live objects, so they
find nothing under `helm template`.
*/}}

{{- define "objstore.check" -}}
{{- include "objstore.checkValues" . -}}
{{- include "objstore.checkSettings" . -}}
{{- include "objstore.checkClaims" . -}}
{{- include "objstore.checkStatefulSet" . -}}
{{- include "objstore.checkSecrets" . -}}
{{- end -}}

{{- define "objstore.checkValues" -}}
{{- $name := include "objstore.name" . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "The release name gives the invalid Service name %s. Use a name that starts with a letter and has no dots, or set fullnameOverride." $name) -}}
{{- end -}}
{{- $nodes := int .Values.storage.nodes -}}
{{- if eq $nodes 2 -}}
{{- fail "storage.nodes is 2, but two nodes lose their quorum when either fails. Use 1, or at least 3." -}}
{{- end -}}
{{- if gt (int .Values.storage.partition) $nodes -}}
{{- fail "storage.partition is above storage.nodes. Set it to the number of pods that keep the old version." -}}
{{- end -}}
{{- if eq $nodes 1 -}}
{{- if .Values.gateways.enabled -}}
{{- fail "gateways.enabled needs a cluster. Set storage.nodes to at least 3." -}}
{{- end -}}
{{- if .Values.storage.drained -}}
{{- fail "storage.drained is set and storage.nodes is 1, but a cluster cannot become a standalone node. Restore a backup into a new release." -}}
{{- end -}}
{{- else if not .Values.persistence.enabled -}}
{{- fail "persistence.enabled is false, but the nodes of a cluster need volumes. Enable it, or set storage.nodes to 1." -}}
{{- else if not .Values.clusterSecret.existingSecret -}}
{{- fail "A cluster needs clusterSecret.existingSecret. Save the output of `objstore-node cluster secret` as cluster.key, run `kubectl create secret generic NAME --from-file=cluster.key`, and set the value to NAME." -}}
{{- end -}}
{{- range $ordinal := until $nodes -}}
{{- $pod := printf "%s-%d" (include "objstore.name" $) $ordinal -}}
{{- if has $pod $.Values.storage.drained -}}
{{- fail (printf "storage.drained lists %s, which still runs with storage.nodes=%d. Reduce storage.nodes, or remove the pod from the list." $pod $nodes) -}}
{{- end -}}
{{- end -}}
{{- if gt (int .Values.gateways.minReplicas) (int .Values.gateways.maxReplicas) -}}
{{- fail "gateways.minReplicas is above gateways.maxReplicas." -}}
{{- end -}}
{{- with (.Values.setup).file -}}
{{- if contains "\x00" . -}}
{{- fail "setup.file is in UTF-16, which Helm cannot store. Save it as UTF-8." -}}
{{- else if not (regexMatch "[=\\[{]" .) -}}
{{- fail "setup.file takes the text of a setup file, not its name. Use --set-file setup.file=PATH." -}}
{{- else if gt (len .) 250000 -}}
{{- fail "setup.file is larger than 250 kB. Mount it with extraVolumes, and name it in settings.setup_file." -}}
{{- end -}}
{{- end -}}
{{- if (.Values.backup).enabled -}}
{{- if not .Values.backup.existingClaim -}}
{{- fail "backup.enabled needs backup.existingClaim, the name of a volume claim for the backups." -}}
{{- end -}}
{{- if and (eq $nodes 1) (or (not .Values.persistence.enabled) (eq .Values.persistence.accessMode "ReadWriteOncePod")) -}}
{{- fail "The backup of one node mounts its volumes, so backup.enabled needs persistence.enabled and the access mode ReadWriteOnce." -}}
{{- end -}}
{{- end -}}
{{- if and .Values.ingress.enabled (not .Values.ingress.host) -}}
{{- fail "ingress.enabled needs ingress.host, the host name for S3." -}}
{{- end -}}
{{- end -}}

{{- define "objstore.checkSettings" -}}
{{- $managed := dict
  "dirs" "use persistence.drives"
  "catalog_dirs" "use catalog.drives"
  "address" "use service.port"
  "console_address" "the console is always on port 9001"
  "peer_address" "use storage.nodes"
  "join" "use storage.nodes"
  "witness" "every storage pod holds data"
  "control" "the storage pods run etcd"
  "dev" "its root keys are public"
  "throwaway" "it accepts any credentials. For temporary data, set persistence.enabled to false"
  "cluster_secret" "use clusterSecret.existingSecret"
  "root_access_key" "use rootKeys.existingSecret"
  "root_secret_key" "use rootKeys.existingSecret"
  "tls_cert" "use tls.existingSecret"
  "tls_key" "use tls.existingSecret"
-}}
{{- $names := keys .Values.settings -}}
{{- range .Values.extraEnv -}}
{{- if hasPrefix "OBJSTORE_" .name }}{{ $names = append $names (trimPrefix "OBJSTORE_" .name | lower) }}{{ end -}}
{{- end -}}
{{- range $name := $names -}}
{{- with get $managed (trimSuffix "_file" $name) -}}
{{- fail (printf "%s cannot be set in settings or extraEnv: %s." $name .) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Every volume claim of the release must stay mounted. Claims outlive `helm uninstall`, so this also covers a reinstall. */}}
{{- define "objstore.checkClaims" -}}
{{- $name := include "objstore.name" . -}}
{{- $selector := include "objstore.storageSelector" . | fromYaml -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- $labels := pick (.metadata.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" -}}
{{- $claim := .metadata.name -}}
{{- $pattern := "^(?:drive|catalog)-([0-9]+)-(.+)-([0-9]+)$" -}}
{{- if and (deepEqual $labels $selector) (regexMatch $pattern $claim) (not .metadata.deletionTimestamp) -}}
{{- $drive := regexReplaceAll $pattern $claim "${1}" | atoi -}}
{{- $owner := regexReplaceAll $pattern $claim "${2}" -}}
{{- $ordinal := regexReplaceAll $pattern $claim "${3}" | atoi -}}
{{- $pod := printf "%s-%d" $owner $ordinal -}}
{{- $isCatalog := hasPrefix "catalog-" $claim -}}
{{- $cause := "" -}}
{{- if ne $owner $name -}}
{{- $cause = printf "the name would change from %s to %s, which starts an empty store. Set fullnameOverride=%s" $owner $name $owner -}}
{{- else if not $.Values.persistence.enabled -}}
{{- $cause = "persistence.enabled is false. Enable it" -}}
{{- else if and $isCatalog (ge $drive (int ($.Values.catalog).drives)) -}}
{{- $cause = printf "catalog.drives is %d. Restore the previous value, or follow \"Catalog volumes\" in docs/kubernetes.md" (int ($.Values.catalog).drives) -}}
{{- else if and (not $isCatalog) (ge $drive (int $.Values.persistence.drives)) -}}
{{- $cause = printf "persistence.drives is %d, and drives cannot be removed. Restore the previous value" (int $.Values.persistence.drives) -}}
{{- else if and (ge $ordinal (int $.Values.storage.nodes)) (not (has $pod $.Values.storage.drained)) -}}
{{- $cause = printf "storage.nodes is %d. Restore the previous value, or run `objstore-node cluster drain` for %s and list it in storage.drained" (int $.Values.storage.nodes) $pod -}}
{{- end -}}
{{- with $cause }}{{ fail (printf "These values would orphan the volume claim %s: %s." $claim .) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The values that the live StatefulSet was rendered with, as JSON. Empty if there is none. */}}
{{- define "objstore.liveLayout" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "objstore.name" .) -}}
{{- dig "metadata" "annotations" "objstore/layout" "" $live -}}
{{- end -}}

{{- define "objstore.layout" -}}
{{- $layout := pick .Values "persistence" "clusterSecret" -}}
{{- if (.Values.catalog).drives }}{{ $_ := set $layout "catalog" .Values.catalog }}{{ end -}}
{{- set $layout "isCluster" (not (empty (include "objstore.isCluster" .))) | toJson -}}
{{- end -}}

{{- define "objstore.checkStatefulSet" -}}
{{- with include "objstore.liveLayout" . -}}
{{- $old := fromJson . -}}
{{- $new := include "objstore.layout" $ | fromJson -}}
{{- range $section := list "persistence" "catalog" -}}
{{- $none := dict "drives" 0.0 -}}
{{- range $field, $before := get $old $section | default $none -}}
{{- $after := dig $field $before (get $new $section | default $none) -}}
{{- if and (ne $before $after) (or $old.persistence.enabled $new.persistence.enabled) -}}
{{- fail (printf "%s.%s would change from %s to %s, but the volume claim templates of a StatefulSet are immutable. Restore the value, or follow \"Change the volumes\" in docs/kubernetes.md." $section $field (toJson $before) (toJson $after)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $old.isCluster $new.isCluster -}}
{{- $before := include "objstore.clusterSecretLines" (list $ $old.clusterSecret) | fromJsonArray -}}
{{- $after := include "objstore.clusterSecretLines" (list $ $new.clusterSecret) | fromJsonArray -}}
{{- if and $before $after (eq (len (concat $before $after | uniq)) (add (len $before) (len $after) | int)) -}}
{{- fail (printf "clusterSecret would change from %s to %s, which holds a different secret. Restarted nodes could neither join nor open the stored keys. Put the old line into the new Secret too." $old.clusterSecret.existingSecret $new.clusterSecret.existingSecret) -}}
{{- end -}}
{{- else if and $new.isCluster (int $.Values.storage.partition) -}}
{{- fail "storage.partition must be 0 when a standalone node becomes a cluster, because its pod has to restart." -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a list: the root context, and a value of clusterSecret. Returns the secrets in it, as JSON. */}}
{{- define "objstore.clusterSecretLines" -}}
{{- $secret := lookup "v1" "Secret" (first .).Release.Namespace (last .).existingSecret -}}
{{- $text := dig "data" (last .).field "" $secret | b64dec | lower -}}
{{- regexFindAll "objstore-cluster-[0-9a-f]+" $text -1 | default list | uniq | toJson -}}
{{- end -}}

{{/* A Secret that does not exist is accepted, because another controller may be about to create it. */}}
{{- define "objstore.checkSecrets" -}}
{{- range $secret := include "objstore.secrets" . | fromJson -}}
{{- with lookup "v1" "Secret" $.Release.Namespace $secret.name -}}
{{- $data := .data | default dict -}}
{{- range $field := $secret.fields -}}
{{- if not (hasKey $data $field) -}}
{{- fail (printf "The Secret %s has no field %s. Its fields are: %s." $secret.name $field (keys $data | sortAlpha | join ", ")) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
