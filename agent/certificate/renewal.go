package certificate

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// Our own limits, below those of public authorities.
const (
	maxOrdersPerHour     = 100 // of all names
	maxOrdersPerNameHour = 4
	maxConcurrentOrders  = 8 // of one node
	// maxIssuerChangesPerWeek is how often a name gets a certificate of another authority than the one that it has: nodes whose settings differ would
	// else order against each other for ever.
	maxIssuerChangesPerWeek = 3
	// leaseTimeout is how long nothing may be heard of the node that is getting a certificate before another one does.
	leaseTimeout = 20 * time.Second
	// week is how long orders are remembered.
	week = 7 * 24 * time.Hour
)

// certRequest is a name that is to have a certificate.
type certRequest struct {
	name     string
	source   string        // route.Ordered or route.Inside; "": nobody can give it one
	issuer   string        // the authority that is asked
	reason   string        // there is no source
	observed *cachedRecord // what the decision to get it is based on; nil: nothing was known
}

// planInput is all that decides what a node does next. It has no clock and no dice.
type planInput struct {
	now            time.Time
	node           string
	names          []string
	requests       []certRequest            // of the names, those that no certificate of the operator's own is for
	records        map[string]*cachedRecord // by name
	deferredUntil  map[string]time.Time     // until when this node itself leaves a name alone
	busy           map[string]bool          // what it is getting
	caBackoffUntil time.Time                // until when the authority wants to be left alone
}

// planOrders are the names whose certificates are to be got now, the most urgent first, and when to look again if nothing happens before.
func planOrders(v planInput) (due []certRequest, wakeAt time.Time) {
	wakeBy := func(t time.Time) {
		if wakeAt.IsZero() || t.Before(wakeAt) {
			wakeAt = t
		}
	}
	obtainable := map[string]bool{}
	reason := map[string]string{}
	for _, w := range v.requests {
		obtainable[w.name], reason[w.name] = w.source != "", w.reason
		if w.source == "" || v.busy[w.name] {
			continue
		}
		if at := v.dueAt(w); at.After(v.now) {
			wakeBy(at)
		} else {
			w.observed = v.records[w.name]
			due = append(due, w)
		}
	}
	for _, name := range v.names {
		rec := v.records[name]
		if rec == nil || obtainable[name] || v.busy[name] || !v.hasStaleStatus(rec, reason[name]) {
			continue
		}
		at := v.deferredUntil[name]
		if rec.By != v.node { // whose settings may be others
			at = latest(at, rec.seenAt.Add(leaseTimeout), rec.currentStatus().Next.Add(leaseTimeout))
		}
		if at.After(v.now) {
			wakeBy(at)
		} else {
			due = append(due, certRequest{name: name, reason: reason[name], observed: rec})
		}
	}
	slices.SortStableFunc(due, func(a, b certRequest) int { return v.expiry(a).Compare(v.expiry(b)) })
	free, slots := v.orderBudget()
	due = slices.DeleteFunc(due, func(w certRequest) bool {
		if w.source != route.Ordered {
			return false
		}
		if free == 0 {
			wakeBy(v.nextBudgetAt())
			return true
		}
		free, slots = free-1, slots-1
		return slots < 0 // one that ends has us look again
	})
	return due, wakeAt
}

// hasStaleStatus reports whether people read of a name for which this node gets no certificate that somebody does; why says the reason.
func (v *planInput) hasStaleStatus(rec *cachedRecord, reason string) bool {
	return !rec.isRetracted() || rec.By == v.node && (rec.Idle != rec.shouldHide(reason, v.now) || !rec.Idle && rec.currentStatus().Trouble != reason)
}

// pendingNames are the names without a certificate that are getting one, here or by another node, with those that begin.
func (v *planInput) pendingNames(due []certRequest) (names []string) {
	for _, w := range v.requests {
		rec := v.records[w.name]
		if w.source == "" || v.now.Before(v.expiry(w)) || rec != nil && !rec.Absent.IsZero() && !rec.Asked { // it is only looked up
			continue
		}
		claimedElsewhere := rec != nil && rec.Claim != "" && rec.Claim != v.node && v.now.Before(rec.seenAt.Add(leaseTimeout))
		if claimedElsewhere || v.busy[w.name] || slices.ContainsFunc(due, func(b certRequest) bool { return b.name == w.name }) {
			names = append(names, w.name)
		}
	}
	return names
}

// dueAt is when something is to be done for the name.
func (v *planInput) dueAt(w certRequest) time.Time {
	at := v.deferredUntil[w.name]
	rec := v.records[w.name]
	if rec == nil {
		if w.source == route.Ordered {
			at = latest(at, v.caBackoffUntil)
		}
		return at
	}
	if rec.Claim != "" && rec.Claim != v.node { // one of our own is of a process that has ended
		return latest(at, rec.seenAt.Add(leaseTimeout))
	}
	if rec.isRetracted() {
		return at
	}
	if _, ok := rec.certificate(); ok && !v.hasWrongIssuer(w, rec) && !rec.Asked {
		at = latest(at, renewalTime(w.name, rec))
	}
	if w.source == route.Ordered {
		at = latest(at, v.caBackoffUntil)
		if rec.By == v.node && rec.Chain == "" && rec.currentStatus().From != w.issuer { // the settings named another authority
			return at
		}
		at = latest(at, rateLimitEnd(rec.Orders, maxOrdersPerNameHour, time.Hour), rec.Barred)
		if rec.Absent.IsZero() && !rec.Asked { // else whoever looks it up decides, as it may be there by now
			at = latest(at, rec.Next)
		}
	}
	return at
}

// hasWrongIssuer reports whether the certificate is from elsewhere than the settings say.
func (v *planInput) hasWrongIssuer(w certRequest, rec *cachedRecord) bool {
	s := rec.Status[0]
	return (s.Source != w.source || s.From != w.issuer) && !rateLimitEnd(rec.Orders, maxIssuerChangesPerWeek, week).After(v.now)
}

// renewalTime is when a certificate is to be replaced: at two thirds of its life, those of many names a little apart.
func renewalTime(name string, rec *cachedRecord) time.Time {
	s := rec.Status[0]
	lifetime := s.Ends.Sub(s.Begins)
	digest := fnv.New32a()
	digest.Write([]byte(name))
	return s.Begins.Add(lifetime*2/3 - lifetime/30*time.Duration(digest.Sum32()%1000)/1000)
}

// rateLimitEnd is when fewer than that many of the orders are younger than the time.
func rateLimitEnd(orders []int64, limit int, window time.Duration) time.Time {
	if len(orders) < limit {
		return time.Time{}
	}
	return time.Unix(orders[len(orders)-limit], 0).Add(window)
}

// expiry is when the name has no certificate any more; zero if it has none.
func (v *planInput) expiry(w certRequest) time.Time {
	if rec := v.records[w.name]; rec != nil && len(rec.Status) > 0 && rec.Chain != "" {
		return rec.Status[0].Ends
	}
	return time.Time{}
}

// orderBudget is how many orders may be begun: of all nodes in this hour, and of this node at once.
func (v *planInput) orderBudget() (hour, slots int) {
	hour, slots = maxOrdersPerHour-len(v.ordersInLastHour()), maxConcurrentOrders
	for _, w := range v.requests {
		if w.source == route.Ordered && v.busy[w.name] {
			slots--
		}
	}
	return max(0, hour), max(0, slots)
}

func (v *planInput) ordersInLastHour() (orders []int64) {
	for _, rec := range v.records {
		for _, at := range rec.Orders {
			if len(rec.Status) > 0 && rec.Status[0].Source == route.Ordered && v.now.Sub(time.Unix(at, 0)) < time.Hour {
				orders = append(orders, at)
			}
		}
	}
	slices.Sort(orders)
	return orders
}

func (v *planInput) nextBudgetAt() time.Time {
	return rateLimitEnd(v.ordersInLastHour(), maxOrdersPerHour, time.Hour)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// requestsFor is where each name gets its certificate from. Names that one of given covers need none.
func (s *Settings) requestsFor(names []string, fileCerts []route.Certificate) (wants []certRequest) {
	for _, name := range names {
		if isCovered(name, fileCerts) || s.allowsChallenge(challengeDNS) && !strings.HasPrefix(name, "*.") && slices.Contains(names, wildcardOf(name)) {
			continue
		}
		wants = append(wants, s.requestFor(name))
	}
	return wants
}

// allowsChallenge reports whether the settings let names be proven in that way.
func (s *Settings) allowsChallenge(kind string) bool {
	if s.ACME == nil {
		return false
	}
	if kind == challengeDNS {
		return s.ACME.Hook != "" && (s.ACME.Challenge == "" || s.ACME.Challenge == challengeDNS)
	}
	return s.ACME.Challenge == kind || s.ACME.Challenge == "" && s.ACME.Hook == ""
}

func (s *Settings) requestFor(name string) certRequest {
	w := certRequest{name: name}
	bare := strings.TrimPrefix(name, "*.")
	_, notAddress := netip.ParseAddr(name)
	switch {
	case strings.ContainsFunc(name, func(r rune) bool { return r >= 0x80 }):
		w.reason = "use the Punycode form of this name, which starts with xn--"
	case notAddress == nil:
		w.reason = "CAs issue certificates for host names, not IP addresses: give the service a host name"
	case strings.ContainsAny(bare, "*/ :") || bare == "":
		w.reason = "not a valid host name for a certificate"
	case slices.ContainsFunc(s.Inside, func(domain string) bool { return isInDomain(bare, domain) }):
		w.source, w.issuer = route.Inside, internalIssuer
	case (s.ACME == nil || s.ACME.AuthorityCA == "") && !isPublicName(bare):
		w.reason = fmt.Sprintf("public CAs do not issue certificates for this name: add domains = [%q] to the ingress block to use the cluster's internal CA", guessDomain(bare))
	case s.ACME == nil:
		w.reason = "ACME is not enabled: add acme { } to the ingress block, or configure your own certificate files"
	case s.ACME.Authority == "":
		w.reason = "the acme block has no authority"
	case name != bare && !s.allowsChallenge(challengeDNS):
		w.reason = "wildcard certificates require the dns-01 challenge: set hook in the acme block to an executable that creates TXT records"
	default:
		w.source, w.issuer = route.Ordered, s.ACME.Authority
	}
	return w
}

// internalIssuer is who signs names inside.
const internalIssuer = "the cluster's internal CA"

// isPublicName reports whether a name may be one of the internet.
func isPublicName(name string) bool {
	for _, domain := range []string{"internal", "local", "localhost", "lan", "home", "home.arpa", "corp", "intranet", "private", "test", "invalid", "example", "localdomain", "onion", "arpa"} {
		if isInDomain(name, domain) {
			return false
		}
	}
	return strings.Contains(name, ".")
}

// guessDomain is the domain inside that a name is probably of: home.lan of shop.home.lan, lan of nas.lan.
func guessDomain(name string) string {
	labels := strings.Split(name, ".")
	return strings.Join(labels[len(labels)-min(2, max(1, len(labels)-1)):], ".")
}

// isInDomain reports whether the name is the domain or in it.
func isInDomain(name, domain string) bool {
	domain = normalizeDomain(domain)
	return name == domain || strings.HasSuffix(name, "."+domain) && domain != ""
}

// normalizeDomain is a domain as it is compared.
func normalizeDomain(domain string) string { return strings.ToLower(strings.Trim(domain, "*.")) }

// isCovered reports whether one of the certificates is for the name.
func isCovered(name string, certificates []route.Certificate) bool {
	for _, c := range certificates {
		if slices.Contains(c.Names, name) || strings.Contains(name, ".") && slices.Contains(c.Names, wildcardOf(name)) {
			return true
		}
	}
	return false
}

// wildcardOf stands for the name and all beside it.
func wildcardOf(name string) string {
	_, parent, _ := strings.Cut(name, ".")
	return "*." + parent
}

// orderBackoff is how long to wait after that many orders in a row that came to nothing; chance is from 0 to 1. In vain is not for free: public
// authorities count five refused proofs of a name in an hour.
func orderBackoff(failures int, transient bool, jitter float64) time.Duration {
	steps := []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 3 * time.Hour, 8 * time.Hour}
	if transient { // it has counted nothing
		steps = []time.Duration{15 * time.Second, 30 * time.Second, time.Minute, 2 * time.Minute, 5 * time.Minute}
	}
	step := steps[min(max(failures, 1), len(steps))-1]
	return step + time.Duration(cmp.Or(jitter, 0)*float64(step)/4)
}
