{{- if .Values.ingress.enabled -}}
{{- $name := include "objstore.name" . -}}
{{- $ingress := .Values.ingress -}}
{{- $s3 := dict "name" $name "port" (dict "name" "s3") -}}
{{- $backends := dict $ingress.host $s3 (printf "*.%s" $ingress.host) $s3 -}}
{{- with $ingress.consoleHost -}}
{{- if hasSuffix (printf ".%s" $ingress.host) (printf ".%s" .) -}}
{{- fail "ingress.consoleHost must not be ingress.host or one of its subdomains, which name buckets." -}}
{{- end -}}
{{- $_ := set $backends . (dict "name" (printf "%s-console" $name) "port" (dict "name" "console")) -}}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{- include "objstore.labels" . | nindent 4 }}
  {{- with $ingress.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - secretName: {{ quote . }}
      hosts: {{ keys $backends | sortAlpha | toJson }}
  {{- end }}
  rules:
    {{- range $host, $service := $backends }}
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: {service: {{ toJson $service }}}
    {{- end }}
{{- end }}
