{{- if .Values.prometheusRule.enabled }}
{{- $values := .Values.prometheusRule }}
{{- if not (or $values.selector .Values.podMonitor.enabled) }}
  {{- fail "prometheusRule needs podMonitor.enabled, or a prometheusRule.selector that matches this release's series." }}
{{- end }}
{{- /* The operator names a PodMonitor's job NAMESPACE/NAME. */}}
{{- $selector := $values.selector | default (printf "job=\"%s/%s\"" .Release.Namespace (include "outboxd.fullname" .)) }}
{{- $overrides := $values.alerts | default dict }}
{{- $threshold := "([<>]) [0-9 *]+$" }}
{{- $names := list }}
{{- $rules := list }}
{{- /* files/rules.yml is a copy of deploy/prometheus/rules.yml, because a chart cannot read outside its directory. */}}
{{- range $rule := (first (.Files.Get "files/rules.yml" | fromYaml).groups).rules }}
  {{- $names = append $names .alert }}
  {{- $override := get $overrides .alert | default dict }}
  {{- if hasKey $override "threshold" }}
    {{- if not (regexMatch $threshold .expr) }}
      {{- fail (printf "prometheusRule.alerts: %s has no threshold." .alert) }}
    {{- end }}
    {{- $_ := set . "expr" (regexReplaceAll $threshold .expr (print "${1} " (toJson $override.threshold))) }}
  {{- end }}
  {{- $_ := set . "expr" (regexReplaceAll "outboxd_[a-z_]+" .expr (print "${0}{" (replace "$" "$$" $selector) "}")) }}
  {{- $_ := set . "expr" (replace (print $selector "}{") (print $selector ", ") .expr) }}{{/* the series has matchers of its own */}}
  {{- $_ := set . "labels" (merge (pick $override "severity") ($values.alertLabels | default dict) .labels (dict "namespace" $.Release.Namespace "release" $.Release.Name)) }}
  {{- if dig "enabled" true $override }}
    {{- $rules = append $rules (merge (pick $override "for") $rule) }}
  {{- end }}
{{- end }}
{{- range keys $overrides }}
  {{- if not (has . $names) }}
    {{- fail (printf "prometheusRule.alerts: %s is not an alert. The alerts are %s." . (join ", " $names)) }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "outboxd.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "outboxd.labels" (list . $values.labels) | nindent 4 }}
spec:
  groups:
    - name: outboxd
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}
