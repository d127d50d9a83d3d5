// This file counts requests per task group, for autoscaling.

package ingress

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// beginRequest counts a request for the service. It must be paired with endRequest.
func (p *backendPool) beginRequest() {
	p.total.Add(1)
	p.open.Add(1)
}

func (p *backendPool) endRequest() { p.open.Add(-1) }

// groupCounts returns the request counts of each task group, sorted by group.
func (p *process) groupCounts() cluster.IngressCount {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	age := time.Since(p.startTime)
	c := cluster.IngressCount{Age: age, Heir: p.oldProcess != nil && age < drainTimeout}
	for _, pool := range p.pools {
		if s := pool.current.Load(); s.Group != "" {
			c.Groups = append(c.Groups, cluster.GroupCount{Namespace: s.Namespace, Job: s.Job, Group: s.Group, Total: pool.total.Load(), Open: pool.open.Load()})
		}
	}
	slices.SortFunc(c.Groups, func(a, b cluster.GroupCount) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Job, b.Job), strings.Compare(a.Group, b.Group))
	})
	last := 0
	for i, g := range c.Groups { // a group may have several services
		if l := &c.Groups[last]; i > 0 && l.Namespace == g.Namespace && l.Job == g.Job && l.Group == g.Group {
			l.Total, l.Open = l.Total+g.Total, l.Open+g.Open
		} else if i > 0 {
			last++
			c.Groups[last] = g
		}
	}
	c.Groups = c.Groups[:min(last+1, len(c.Groups))]
	return c
}
