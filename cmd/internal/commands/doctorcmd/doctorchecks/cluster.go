// This file judges what needs several nodes or the cluster state: clocks, versions, certificates and
// backups.

package doctorchecks

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

const (
	day         = 24 * time.Hour
	warningSkew = 2 * time.Second
)

// clockOffset is how far a node's clock is ahead of the caller's, give or take margin.
type clockOffset struct{ offset, margin time.Duration }

// clockOffsetOf estimates the offset as NTP does. The margin is half the time spent in transit.
func clockOffsetOf(n Node) clockOffset {
	margin := max(0, n.Received.Sub(n.Sent)-n.Facts.Finished.Sub(n.Facts.Started)) / 2
	return clockOffset{n.Facts.Started.Sub(n.Sent.Round(0)) - margin, margin}
}

// judgeClocks compares each clock with the median of the servers' clocks, which is the cluster's
// time. If that is ambiguous, the one nearer to the caller's clock is taken. With a single node, only
// the caller's clock is there to compare with.
func judgeClocks(r *report, in Input) {
	nodes := in.checked()
	var offsets []clockOffset
	for _, n := range nodes {
		if n.Facts.Server {
			offsets = append(offsets, clockOffsetOf(n))
		}
	}
	reference, name := clockOffset{}, "this computer"
	if len(offsets) > 0 && len(nodes) > 1 {
		lists.Sort(offsets, func(a, b clockOffset) int { return cmp.Compare(a.offset, b.offset) })
		reference, name = offsets[len(offsets)/2], "the servers"
		if lower := offsets[(len(offsets)-1)/2]; lower.offset.Abs() < reference.offset.Abs() {
			reference = lower
		}
	}
	for _, n := range nodes {
		own := clockOffsetOf(n)
		skew, direction := own.offset-reference.offset, "ahead of"
		if skew < 0 {
			direction = "behind"
		}
		if certain := skew.Abs() - own.margin - reference.margin; certain > warningSkew {
			r.add(severityIf(certain > hosthealth.CriticalSkew), "The clock is wrong, which affects certificates, schedules and log timestamps",
				hosthealth.RemedyClock+".",
				n.subject(fmt.Sprintf("%s %s %s", termfmt.Duration(skew.Abs().Round(time.Second)), direction, name)))
		}
	}
}

// judgeVersions reports the nodes whose version is not the most common one.
func judgeVersions(r *report, in Input) {
	version := func(n Node) string {
		if n.Facts != nil {
			return n.Facts.Version
		}
		return n.Version
	}
	count, common := map[string]int{}, ""
	for _, n := range in.Nodes {
		if v := version(n); v != "" {
			if count[v]++; count[v] > count[common] {
				common = v
			}
		}
	}
	for _, n := range in.Nodes {
		if v := version(n); v != "" && v != common {
			r.add(Warning, fmt.Sprintf("Versions are mixed, so new features may be refused: the other nodes run %s", common),
				"Finish the upgrade with `cluster upgrade`.", n.subject(v))
		}
	}
}

// abandonedAfter is how long a retry may be overdue before no ingress wants the certificate.
const abandonedAfter = time.Hour

func judgeCertificates(r *report, in Input) {
	expiring := func(expires time.Time, subject Subject, message, remedy string) {
		left := expires.Sub(in.Now)
		if expires.IsZero() || left >= hosthealth.CertificateWarning {
			return
		}
		if subject.Detail = "expires in " + termfmt.Duration(left.Abs()); left < 0 {
			subject.Detail = "expired " + termfmt.Duration(left.Abs()) + " ago"
		}
		r.add(severityIf(left < hosthealth.CertificateCritical), message, remedy, subject)
	}
	for _, n := range in.checked() {
		expiring(n.Facts.NodeCertificateExpires, n.subject(""), "The node certificate is not being renewed; without it, the node is cut off",
			hosthealth.RemedyNodeCertificate+".")
		expiring(n.Facts.APICertificateExpires, n.subject(""), "The API certificate in tls.cert_file is expiring",
			hosthealth.RemedyAPICertificate+".")
	}
	const remedy = "`cluster ingress certificate list` shows the cause."
	for _, c := range in.Certificates {
		name := cmp.Or(strings.Join(c.Names, ", "), c.From)
		isFile := c.Source == "given"
		if c.Trouble == "" && !isFile || !c.Next.IsZero() && in.Now.Sub(c.Next) > abandonedAfter {
			continue
		}
		if c.Ends.IsZero() {
			r.add(Warning, "An ingress route has no certificate", remedy, Subject{Name: name})
		} else if isFile {
			expiring(c.Ends, Subject{Name: name}, "An ingress certificate file is expiring", "Replace the file.")
		} else {
			expiring(c.Ends, Subject{Name: name}, "An ingress certificate is not being renewed", remedy)
		}
	}
}

// MaxBackupAge applies to backups without a known schedule. It allows for weekly ones.
const MaxBackupAge = 8 * day

// isBackupOld judges the newest backup of a volume or, for the zero ID, of the cluster state.
func (in Input) isBackupOld(volume cluster.ID, at time.Time) bool {
	isOverdue := func(p api.Problem) bool { // the servers report a failure instead of the delay
		return (p.Code == api.ProblemBackupOverdue || p.Code == api.ProblemBackupFailed) && p.VolumeID == volume
	}
	return slices.ContainsFunc(in.Problems, isOverdue) || !in.Scheduled[volume] && in.Now.Sub(at) > MaxBackupAge
}

func judgeBackups(r *report, in Input) {
	const clusterRemedy = "Schedule backups with `cluster backup policy set -snapshots`, or run `cluster operator snapshot save FILE`."
	switch b := in.Backup; {
	case b == nil:
	case b.Needed:
		r.add(Warning, "The cluster state has no backup", clusterRemedy)
	case !b.At.IsZero() && in.isBackupOld(cluster.ID{}, b.At):
		r.add(Warning, "The newest backup of the cluster state is "+termfmt.Duration(in.Now.Sub(b.At))+" old", clusterRemedy)
	}
	const volumeRemedy = "Schedule backups with `cluster backup policy set`, or run `cluster volume backup VOLUME FILE`."
	for _, v := range in.Volumes {
		subject := Subject{Name: qualifiedName(v.Namespace, v.Name)}
		switch b := v.Backup; {
		case b != nil && b.Failed > 0:
			subject.Detail = b.Fault
			r.add(Critical, "The latest backup of a volume failed", "Fix the cause; the node then tries again.", subject)
		case (b == nil || b.At == 0) && v.Replication != nil:
			r.add(Warning, "A replicated volume has no backup, so deleted or damaged data is lost", volumeRemedy, subject)
		case (b == nil || b.At == 0) && v.Share.ReadOnly(): // the cluster is not where its data comes from
		case (b == nil || b.At == 0) && v.Share != nil:
			r.add(Warning, "A shared volume has no backup in the cluster, so it depends on those of its file server", volumeRemedy, subject)
		case b == nil || b.At == 0:
			r.add(Warning, "A volume has no backup, so its data is lost with its node", volumeRemedy, subject)
		case in.isBackupOld(v.ID, time.Unix(0, b.At)):
			subject.Detail = termfmt.Duration(in.Now.Sub(time.Unix(0, b.At))) + " old"
			r.add(Warning, "The newest backup of a volume is old", volumeRemedy, subject)
		}
	}
}
