{{- /* Refuses what the chart cannot do safely, before anything is applied. Renders nothing. */}}
{{- $page := "in docs/operate/kubernetes.md" }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
  {{- fail "the release name is also the name of Services: use up to 40 lowercase letters, digits and hyphens, starting with a letter" }}
{{- end }}
{{- if not (has (len .Values.nodes) (list 1 3)) }}
  {{- fail "`nodes` must list one or three node IDs, as in [1, 2, 3]" }}
{{- end }}
{{- if and .Values.tls.issuerRef (ne .Values.tls.source "certManager") }}
  {{- fail "`tls.issuerRef` has no effect unless `tls.source` is certManager" }}
{{- end }}
{{- if and (or .Values.clients .Values.revoked) (not (include "tenure.secured" .)) }}
  {{- fail "`clients` and `revoked` have no effect if `tls.source` is none" }}
{{- end }}

{{- with include "tenure.installed" . }}
  {{- $old := fromJson . }}
  {{- $new := include "tenure.guarded" $ | fromJson }}

  {{- if ne $old.cluster $new.cluster }}
    {{- fail (printf "`cluster` is %s in the nodes' data and cannot change: keep that value" $old.cluster) }}
  {{- end }}
  {{- if ne (len $old.nodes) (len $new.nodes) }}
    {{- fail (printf "the existing volumes belong to a cluster of %d, which the chart cannot change to %d: follow \"Rebuild the cluster\" %s" (len $old.nodes) (len $new.nodes) $page) }}
  {{- end }}
  {{- if ne (toJson $old.tls) (toJson $new.tls) }}
    {{- fail (printf "changing `tls` from %s would replace the CA and separate the nodes: follow \"Rebuild the cluster\" %s" (toJson $old.tls) $page) }}
  {{- end }}
  {{- if ne (toJson $old.storage) (toJson $new.storage) }}
    {{- fail (printf "`storage` is %s and cannot change: follow \"Enlarge the volumes\" %s" (toJson $old.storage) $page) }}
  {{- end }}

  {{- /* Kubernetes restarts the last pod even if another is down. A rollout that is stuck on a bad image may be corrected. */}}
  {{- $settled := eq (dig "currentRevision" "" $old.status) (dig "updateRevision" "" $old.status) }}
  {{- $degraded := eq (dig "readyReplicas" 0 $old.status | int) 2 }}
  {{- if and (ne $old.pods (include "tenure.pods" $)) $settled $degraded (not $.Values.allowOutage) }}
    {{- fail (printf "one node is not ready, and restarting another would lose the majority: wait for it, follow \"Replace a node\" %s, or set allowOutage=true" $page) }}
  {{- end }}

  {{- /* These versions count the pod of a stuck rollout as unavailable, and never replace it (kubernetes#137409). */}}
  {{- $keepsBrokenPods := semverCompare ">=1.35.0-0 <1.35.4-0" $.Capabilities.KubeVersion.Version }}
  {{- if and (ne $old.pods (include "tenure.pods" $)) (not $settled) $degraded $keepsBrokenPods (not $.Values.allowOutage) }}
    {{- fail "a rollout is stuck, and this version of Kubernetes will not replace its pod: upgrade with allowOutage=true and without --wait, then delete the pod that is not ready" }}
  {{- end }}

  {{- $highest := 0 }}
  {{- range $old.nodes }}{{ $highest = max $highest . }}{{ end }}
  {{- $replaced := 0 }}
  {{- range $pod, $id := $new.nodes }}
    {{- if ne (int $id) (int (index $old.nodes $pod)) }}
      {{- $replaced = add1 $replaced }}
      {{- $live := index $old.live $pod }}
      {{- $former := $old.former | default dict }}
      {{- /* The volume still has the data of the former ID, and a container that has run since then still uses that ID. */}}
      {{- $isTakenBack := and $former (eq (int $former.pod) $pod) (eq (int $former.id) (int $id)) (eq $former.claim $live.claim) }}
      {{- if or (gt $replaced 1) (and (le (int64 $id) $highest) (not $isTakenBack)) (eq (len $new.nodes) 1) }}
        {{- fail (printf "`nodes` is %s; in a cluster of three, one ID at a time can change to a new, higher one, or back: follow \"Replace a node\" %s" (toJson $old.nodes) $page) }}
      {{- end }}
      {{- if and $live.ready (not (and $isTakenBack (eq $former.container $live.container))) }}
        {{- fail (printf "pod %s-%d is ready as node %d, so its ID cannot change to %d: `nodes` lists the IDs in the order of the pods; see \"Replace a node\" %s" $.Release.Name $pod (int (index $old.nodes $pod)) (int $id) $page) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
