// This file implements the service list and the service page.

package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

type serviceListPage struct {
	Services   []serviceRow
	All        int // before filtering
	Find       string
	Prev       string // URL of the previous page, or ""
	Next       string
	Namespaces bool // there are several namespaces
	MayIngress bool // the user may see the ingress and certificate pages
}

type serviceRow struct {
	api.ServiceStub
	Namespace string
	MoreTags  int // that are not listed
	State     string
	Condition cluster.Condition
}

const (
	servicesPerPage = 100
	maxTags         = 4
)

// serviceURL returns the URL of a service's page.
func serviceURL(namespace, name string) string {
	return "/ui/services/" + url.PathEscape(name+"@"+cmp.Or(namespace, cluster.DefaultNamespace))
}

// filterText returns the text of a list's filter field.
func (pr *pageRequest) filterText() string { return strings.TrimSpace(pr.URL.Query().Get("find")) }

// hasText reports whether any of the texts contains wanted, ignoring case.
func hasText(wanted string, texts ...string) bool {
	wanted = strings.ToLower(wanted)
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(strings.ToLower(text), wanted) })
}

func showServices(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	lists, meta, err := v.Services(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	if err != nil {
		return err
	}
	p := serviceListPage{Find: v.filterText(), Namespaces: len(lists) > 1}
	p.MayIngress, _ = v.May(ctx, api.ReadNode, "", "")
	for _, list := range lists {
		p.All += len(list.Services)
		for _, s := range list.Services {
			if hasText(p.Find, append(s.Tags, s.ServiceName+"@"+list.Namespace)...) {
				p.Services = append(p.Services, newServiceRow(list.Namespace, s))
			}
		}
	}
	sort.SliceStable(p.Services, func(i, j int) bool { return p.Services[i].ServiceName < p.Services[j].ServiceName })
	p.Services, p.Prev, p.Next = paginate(p.Services, servicesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	return v.render("services", pageInfo{title: "Services", section: "services", topics: []string{api.TopicService, api.TopicAllocation}, index: meta.Index}, p)
}

func newServiceRow(namespace string, s api.ServiceStub) serviceRow {
	line := serviceRow{ServiceStub: s, Namespace: namespace, Condition: cluster.ConditionHealthy}
	line.State, line.Condition = serviceHealth(s.Passing, s.Endpoints)
	if n := len(s.Tags); n > maxTags {
		line.Tags, line.MoreTags = s.Tags[:maxTags], n-maxTags
	}
	return line
}

// serviceHealth describes how many instances of a service are healthy.
func serviceHealth(passing, all int) (string, cluster.Condition) {
	switch {
	case all == 0: // older servers report no counts
		return "", cluster.ConditionHealthy
	case passing == 0:
		return "No healthy allocations", cluster.ConditionUnhealthy
	case passing < all:
		return thousands(passing) + " of " + pluralize(all, "allocation healthy", "allocations healthy"), cluster.ConditionChanging
	}
	return pluralize(all, "allocation healthy", "allocations healthy"), cluster.ConditionHealthy
}

// servicePage is the page of one service.
type servicePage struct {
	Namespace, Name string
	State           string
	Condition       cluster.Condition
	DNSName         string // its DNS name
	IngressURL      string // the URL of its ingress routes, or ""
	Tags            []string
	Instances       []serviceInstanceRow
	All             int
	Prev            string // URL of the previous page, or ""
	Next            string
}

// serviceInstanceRow is a current or pending instance of the service.
type serviceInstanceRow struct {
	cluster.ServiceInstanceStatus
	Condition cluster.Condition
	State     string
	Checks    []checkRow
}

// checkRow is a health check with its latest result.
type checkRow struct {
	cluster.CheckStatus
	Condition cluster.Condition
	At        int64 // unix nanoseconds; 0 if there is no result yet
}

const (
	instancesPerPage = 25
	// nodeTimeout is how long a page waits for data from nodes.
	nodeTimeout = 3 * time.Second
)

func showService(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	key := parseJobKey(v.PathValue("service")) // same format as for jobs
	q := api.Query{Stale: true, Namespace: key.Namespace}
	var instances []cluster.ServiceInstanceStatus
	var endpoints []cluster.ServiceRegistration
	var meta api.Meta
	var err, endpointsErr error
	var wg sync.WaitGroup
	wg.Go(func() { instances, meta, err = v.ServiceInstances(ctx, key.ID, q) })
	wg.Go(func() { endpoints, _, endpointsErr = v.Service(ctx, key.ID, q) })
	wg.Wait()
	if err = cmp.Or(err, endpointsErr); err != nil {
		return err
	}
	if len(instances) == 0 {
		return cluster.Errorf(cluster.CodeNotFound, "Service %q does not exist in namespace %q, or you do not have permission to see it.", key.ID, key.Namespace)
	}
	p := servicePage{Namespace: key.Namespace, Name: key.ID, All: len(instances)}
	for _, e := range endpoints {
		p.Tags = append(p.Tags, e.Tags...)
	}
	slices.Sort(p.Tags)
	p.Tags = slices.Compact(p.Tags)
	if may, _ := v.May(ctx, api.ReadNode, "", ""); may && cluster.HasIngressTags(p.Tags) {
		p.IngressURL = "/ui/ingress?find=" + url.QueryEscape(key.ID)
	}
	behind := lists.Count(instances, func(i cluster.ServiceInstanceStatus) bool { return i.Behind })
	p.State, p.Condition = serviceHealth(behind, len(instances))
	p.DNSName = key.ID + ".cluster.internal"
	if key.Namespace != cluster.DefaultNamespace {
		p.DNSName = key.ID + "." + key.Namespace + ".ns.cluster.internal"
	}
	lists.SortStable(instances, func(a, b cluster.ServiceInstanceStatus) int { // those that receive no traffic first
		return lists.CompareBool(a.Behind, b.Behind)
	})
	instances, p.Prev, p.Next = paginate(instances, instancesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	p.Instances = v.serviceInstanceRows(ctx, instances)
	topics := []string{api.TopicService, api.TopicAllocation}
	return v.render("service", pageInfo{title: key.ID, section: "services", topics: topics, namespace: key.Namespace, index: meta.Index}, p)
}

// serviceInstanceRows returns the instances with the check results that their nodes report within
// nodeTimeout.
func (pr *pageRequest) serviceInstanceRows(ctx context.Context, instances []cluster.ServiceInstanceStatus) []serviceInstanceRow {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	all := make([]serviceInstanceRow, len(instances))
	var wg sync.WaitGroup
	for i, one := range instances {
		o := &all[i]
		*o = serviceInstanceRow{ServiceInstanceStatus: one}
		o.Condition, o.State = instanceStatus(one)
		if one.Unchecked || one.Reason == cluster.AbsentEnded || one.Reason == cluster.AbsentNode {
			continue
		}
		wg.Go(func() {
			checks, _ := pr.AllocationChecks(ctx, one.AllocID, api.Query{Stale: true, Namespace: one.Namespace}) // optional
			for _, check := range checks {
				if check.Service == one.ServiceName || check.IsProbe() && check.Check != cluster.LivenessProbe {
					o.Checks = append(o.Checks, newCheckRow(check))
				}
			}
			sort.Slice(o.Checks, func(i, j int) bool { return o.Checks[i].Check < o.Checks[j].Check })
		})
	}
	wg.Wait()
	return all
}

// instanceStatus returns a service instance's condition and its reason.
func instanceStatus(one cluster.ServiceInstanceStatus) (cluster.Condition, string) {
	switch {
	case !one.Behind && (one.Reason == cluster.AbsentStarting || one.Reason == cluster.AbsentEnding || one.Reason == cluster.AbsentDraining):
		return cluster.ConditionChanging, one.Why
	case !one.Behind:
		return cluster.ConditionUnhealthy, one.Why
	case one.Ailing:
		return cluster.ConditionUnhealthy, "fails its image's HEALTHCHECK, but still receives traffic"
	case one.Unchecked:
		return cluster.ConditionHealthy, "running, no health check"
	}
	return cluster.ConditionHealthy, "healthy"
}

// maxCheckOutput limits the check output that is shown, in bytes.
const maxCheckOutput = 300

func newCheckRow(check cluster.CheckStatus) checkRow {
	line := checkRow{CheckStatus: check, Condition: cluster.ConditionChanging, At: check.Timestamp * int64(time.Second)}
	switch check.Status {
	case cluster.CheckSuccess:
		line.Condition = cluster.ConditionHealthy
	case cluster.CheckFailure:
		line.Condition = cluster.ConditionUnhealthy
	}
	line.Output = strings.TrimSpace(strings.TrimPrefix(line.Output, "nomad: "))
	if check.StatusCode != 0 {
		status := strings.TrimSpace(fmt.Sprintf("%d %s", check.StatusCode, http.StatusText(check.StatusCode)))
		if line.Output == "" || line.Output[0] == '<' { // an HTML body adds nothing to the status
			line.Output = status
		} else {
			line.Output = status + ": " + line.Output
		}
	}
	if len(line.Output) > maxCheckOutput {
		line.Output = strings.ToValidUTF8(line.Output[:maxCheckOutput], "") + "…"
	}
	return line
}

// serviceRoutes registers the service, ingress and certificate pages.
func (h *handler) serviceRoutes() {
	h.pages.Handle("GET /ui/services", h.sharedPageHandler(showServices))
	h.pages.Handle("GET /ui/services/{service}", h.pageHandler(showService))
	h.ingressRoutes()
	h.pages.Handle("GET /ui/certificates", h.pageHandler(showCertificates))
	h.pages.Handle("POST /ui/certificates/renew", h.pageHandler(renewCertificate))
	h.pages.Handle("GET /ui/certificates/authority.crt", h.pageHandler(downloadCA))
}
