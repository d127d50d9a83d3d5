# everywhere.sh CODE OBJECT prints "everywhere" if that problem is in all four places, and otherwise
# the first place that lacks it. Only the leader has the metrics, so it takes the leadership back if
# an overloaded host has caused an election.
metrics() { curl -s 'http://127.0.0.1:4646/v1/metrics?format=prometheus'; }
metrics | grep -q '^cluster_leader 1' || ./cluster operator raft transfer-leadership >/dev/null
./cluster problems -t '{{range .Problems}}{{.Code}} {{.Object}}|{{.Title}}{{"\n"}}{{end}}' >listed
title=$(sed -n "s/^$1 $2|//p" listed | head -n 1)
lacks() { echo "not in $1"; cat listed; exit 1; }
[ -n "$title" ] || lacks 'the list'
./cluster status | grep -F "$title" | grep -qF "[$1" || lacks 'the status'
curl -s http://127.0.0.1:4646/ui/ | tr -d '\n' | sed 's/data-code=/\n/g' | grep "^\"$1\"" | grep -qF "$title" || lacks 'the web UI'
metrics | grep "^cluster_problem{.*code=\"$1\"" | grep -qF "object=\"$2\"" || lacks 'the metrics'
grep -q "^/hook .*\"Status\":\"firing\".*\"Code\":\"$1\"[^}]*\"Object\":\"$2\"" received || lacks 'a notification'
echo everywhere
