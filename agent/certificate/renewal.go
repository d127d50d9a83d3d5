// This file decides when to order or renew each certificate, and from which issuer. It applies the
// rate limits and the backoff.

package certificate

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/hostname"
)

// Rate limits for orders. They are below those of public CAs.
const (
	maxOrdersPerHour     = 100 // across all names
	maxOrdersPerNameHour = 4
	maxConcurrentOrders  = 8 // per node
	// maxIssuerChangesPerWeek limits how often a name's certificate is replaced because its issuer
	// differs from the settings. Otherwise nodes with different settings would replace each other's
	// certificates forever.
	maxIssuerChangesPerWeek = 3
	// leaseTimeout is how long an ordering node may fail to renew its lease before another node
	// takes over.
	leaseTimeout = 20 * time.Second
	// futureCertificateDelay is the delay before an internal certificate that is not valid yet is
	// replaced. It limits how often two nodes with different clocks replace each other's.
	futureCertificateDelay = time.Minute
	// week is how long the order history is kept.
	week = 7 * 24 * time.Hour
)

// certRequest is a name that needs a certificate.
type certRequest struct {
	name      string
	source    string        // route.SourceACME or route.SourceInternal; "" if no issuer is available
	issuer    string        // the ACME directory URL, or internalIssuer
	reason    string        // why source is empty, or why the order is held
	heldUntil time.Time     // if set, only the status is updated: a limit delays the renewal that a user requested
	observed  *cachedRecord // the record on which the decision is based; nil if there was none
}

// planInput is the complete input of planOrders, which uses no clock and no randomness.
type planInput struct {
	now            time.Time
	clockBehind    bool // now is not trusted
	node           string
	names          []string
	requests       []certRequest            // the names that no certificate file covers
	records        map[string]*cachedRecord // by name
	deferredUntil  map[string]time.Time     // by name: this node does nothing before this time
	busy           map[string]bool          // names that this node is working on
	caBackoffUntil time.Time                // the CA has asked for no requests before this time
}

// planOrders returns the requests to process now, most urgent first, and the time to plan again if
// nothing changes earlier.
func planOrders(v planInput) (due []certRequest, wakeAt time.Time) {
	if v.clockBehind {
		return nil, wakeAt
	}
	wakeBy := func(t time.Time) { wakeAt = earliest(wakeAt, t) }
	obtainable := map[string]bool{}
	reason := map[string]string{}
	for _, w := range v.requests {
		if v.records[w.name] != nil {
			obtainable[w.name], reason[w.name] = w.source != "", w.reason
		}
		if w.source == "" || v.busy[w.name] {
			continue
		}
		if at := v.dueAt(w); at.After(v.now) {
			wakeBy(at)
			if held, ok := v.heldRequest(w); ok {
				due = append(due, held)
			}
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
		if rec.By != v.node { // that node's settings may differ
			at = latest(at, rec.seenAt.Add(leaseTimeout), rec.currentStatus().Next.Add(leaseTimeout))
		}
		if at.After(v.now) {
			wakeBy(at)
		} else {
			due = append(due, certRequest{name: name, reason: reason[name], observed: rec})
		}
	}
	lists.SortStable(due, func(a, b certRequest) int { return v.expiry(a).Compare(v.expiry(b)) })
	free, slots := v.orderBudget()
	due = slices.DeleteFunc(due, func(w certRequest) bool {
		if w.source != route.SourceACME || !w.heldUntil.IsZero() {
			return false
		}
		if free == 0 {
			wakeBy(v.nextBudgetAt())
			return true
		}
		free, slots = free-1, slots-1
		return slots < 0 // a finished order triggers a new plan
	})
	return due, wakeAt
}

// heldRequest returns a status update if a user has requested a renewal that must wait, and the
// status does not explain that yet.
func (i *planInput) heldRequest(w certRequest) (certRequest, bool) {
	rec := i.records[w.name]
	if w.source != route.SourceACME || rec == nil || !rec.Asked || rec.Claim != "" || i.now.Before(i.deferredUntil[w.name]) {
		return w, false
	}
	w.observed, w.heldUntil, w.reason = rec, latest(rec.Barred, i.caBackoffUntil), "the CA has asked for a delay"
	if limit := rateLimitEnd(rec.Orders, maxOrdersPerNameHour, time.Hour); limit.After(w.heldUntil) {
		w.heldUntil, w.reason = limit.UTC(), fmt.Sprintf("the name has reached its limit of %d orders per hour", maxOrdersPerNameHour)
	}
	w.reason += ": the order starts at " + w.heldUntil.UTC().Format("2006-01-02 15:04 UTC")
	return w, w.heldUntil.After(i.now) && rec.currentStatus().Next.Before(w.heldUntil)
}

// validatingNames returns the names that a CA may validate with http-01, for this node or another.
// It includes those whose renewal is not due, because the CA's request can arrive before the news
// that an order has started.
func (i *planInput) validatingNames(s *Settings) (names []string) {
	for name, rec := range i.records {
		if rec.currentStatus().Source == route.SourceACME && !rec.isRetracted() && !s.usesDNS01(name) {
			names = append(names, name)
		}
	}
	for _, w := range i.requests {
		if w.source == route.SourceACME && !s.usesDNS01(w.name) {
			names = append(names, w.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// hasStaleStatus reports whether the stored status must be updated for a name that this node cannot
// get a certificate for, for example because it still announces a renewal. reason explains why the
// name has no issuer.
func (i *planInput) hasStaleStatus(rec *cachedRecord, reason string) bool {
	return !rec.isRetracted() || rec.By == i.node && (rec.Idle != rec.shouldHide(reason, i.now) || !rec.Idle && rec.currentStatus().Trouble != reason)
}

// pendingNames returns the names that have no certificate and are being ordered by any node,
// including those in due.
func (i *planInput) pendingNames(due []certRequest) (names []string) {
	starting := make(map[string]bool, len(due))
	for _, w := range due {
		starting[w.name] = starting[w.name] || w.heldUntil.IsZero()
	}
	for _, w := range i.requests {
		rec := i.records[w.name]
		if w.source == "" || i.now.Before(i.expiry(w)) || rec != nil && !rec.Absent.IsZero() && !rec.Asked { // only waiting for DNS
			continue
		}
		claimedElsewhere := rec != nil && rec.Claim != "" && rec.Claim != i.node && i.now.Before(rec.seenAt.Add(leaseTimeout))
		if claimedElsewhere || i.busy[w.name] || starting[w.name] {
			names = append(names, w.name)
		}
	}
	return names
}

// dueAt returns the time of the next action for the name.
func (i *planInput) dueAt(w certRequest) time.Time {
	at := i.deferredUntil[w.name]
	rec := i.records[w.name]
	if rec == nil {
		if w.source == route.SourceACME {
			at = latest(at, i.plausible(i.caBackoffUntil))
		}
		return at
	}
	if rec.Claim != "" && rec.Claim != i.node { // a lease of this node is left over from a previous process
		return latest(at, rec.seenAt.Add(leaseTimeout))
	}
	if rec.isRetracted() {
		return at
	}
	if _, ok := rec.certificate(); ok && !i.hasWrongIssuer(w, rec) && !rec.Asked {
		renewAt := renewalTime(w.name, rec)
		if s := rec.Status[0]; s.Source == route.SourceInternal && s.Begins.After(i.now) { // the issuer's clock was ahead
			renewAt = rec.seenAt.Add(futureCertificateDelay)
		}
		at = latest(at, renewAt)
	}
	if w.source == route.SourceACME {
		at = latest(at, i.plausible(i.caBackoffUntil))
		if rec.By == i.node && rec.Chain == "" && rec.currentStatus().From != w.issuer { // the failed order was for a different CA
			return at
		}
		at = latest(at, i.plausible(rateLimitEnd(rec.Orders, maxOrdersPerNameHour, time.Hour)), i.plausible(rec.Barred))
		if rec.Absent.IsZero() && !rec.Asked { // otherwise the DNS preflight decides, because the name may resolve by now
			at = latest(at, i.plausible(rec.Next))
		}
	}
	return at
}

// plausible returns a stored time, or zero if it is so far away that a clock must have been ahead. No
// backoff or rate limit lasts that long.
func (i *planInput) plausible(t time.Time) time.Time {
	if t.Sub(i.now) > 2*week {
		return time.Time{}
	}
	return t
}

// hasWrongIssuer reports whether the certificate's issuer differs from the settings, and
// maxIssuerChangesPerWeek allows replacing it.
func (i *planInput) hasWrongIssuer(w certRequest, rec *cachedRecord) bool {
	s := rec.Status[0]
	return (s.Source != w.source || s.From != w.issuer) && !rateLimitEnd(rec.Orders, maxIssuerChangesPerWeek, week).After(i.now)
}

// renewalTime returns when to renew a certificate: as the CA suggests, or else by default.
func renewalTime(name string, rec *cachedRecord) time.Time {
	if !rec.RenewAt.IsZero() {
		return rec.RenewAt
	}
	return defaultRenewalTime(name, rec.Status[0])
}

// defaultRenewalTime returns the time at two thirds of the certificate's lifetime, minus a jitter.
func defaultRenewalTime(name string, s cluster.CertificateStatus) time.Time {
	if s.Source == route.SourceInternal { // see validFrom
		s.Begins = s.Ends.Add(-leafLifetime - clockSkew)
	}
	lifetime := s.Ends.Sub(s.Begins)
	return s.Begins.Add(lifetime*2/3 - lifetime/30/1000*nameJitter(name))
}

// nameJitter returns a factor from 0 to 999 that is derived from the name.
func nameJitter(name string) time.Duration {
	digest := fnv.New32a()
	digest.Write([]byte(name))
	return time.Duration(digest.Sum32() % 1000)
}

// rateLimitEnd returns the time from which fewer than limit orders fall within the window.
func rateLimitEnd(orders []int64, limit int, window time.Duration) time.Time {
	if len(orders) < limit {
		return time.Time{}
	}
	return time.Unix(orders[len(orders)-limit], 0).Add(window)
}

// expiry returns when the name's certificate expires, or the zero time if it has none.
func (i *planInput) expiry(w certRequest) time.Time {
	if rec := i.records[w.name]; rec != nil && len(rec.Status) > 0 && rec.Chain != "" {
		return rec.Status[0].Ends
	}
	return time.Time{}
}

// orderBudget returns how many more orders may start: across all nodes in this hour, and
// concurrently on this node.
func (i *planInput) orderBudget() (hour, slots int) {
	hour, slots = maxOrdersPerHour-len(i.ordersInLastHour()), maxConcurrentOrders
	for _, w := range i.requests {
		if w.source == route.SourceACME && i.busy[w.name] {
			slots--
		}
	}
	return max(0, hour), max(0, slots)
}

func (i *planInput) ordersInLastHour() (orders []int64) {
	for _, rec := range i.records {
		for _, at := range rec.Orders {
			if len(rec.Status) > 0 && rec.Status[0].Source == route.SourceACME && i.now.Sub(i.plausible(time.Unix(at, 0))) < time.Hour {
				orders = append(orders, at)
			}
		}
	}
	slices.Sort(orders)
	return orders
}

func (i *planInput) nextBudgetAt() time.Time {
	return rateLimitEnd(i.ordersInLastHour(), maxOrdersPerHour, time.Hour)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// earliest returns the earlier time. The zero time means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// requestsFor selects the issuer of each name. It skips names that are covered by fileCerts, or by
// a wildcard name that can be ordered.
func (s *Settings) requestsFor(names []string, fileCerts []route.Certificate) (wants []certRequest) {
	wildcards := map[string]bool{}
	for _, name := range names {
		if strings.HasPrefix(name, "*.") {
			wildcards[name] = true
		}
	}
	wants = slices.Grow(wants, len(names))
	for _, name := range names {
		if isCovered(name, fileCerts) || s.usesDNS01(name) && !wildcards[name] && wildcards[wildcardOf(name)] {
			continue
		}
		wants = append(wants, s.requestFor(name))
	}
	return wants
}

// usesDNS01 reports whether the name is validated with the dns-01 challenge.
func (s *Settings) usesDNS01(name string) bool {
	return s.ACME != nil && s.ACME.Hook != "" && (s.ACME.Challenge == "" || s.ACME.Challenge == challengeDNS) && !isAddress(name)
}

// isAddress reports whether the name is an IP address.
func isAddress(name string) bool {
	_, err := netip.ParseAddr(name)
	return err == nil
}

// sharedAddressSpace is the range of carrier-grade NAT, which some VPNs use too (RFC 6598).
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// OrdersAddress reports whether the CA in the settings can be expected to issue a certificate for
// the IP address. Public CAs do that only for public addresses.
func (s *Settings) OrdersAddress(a netip.Addr) bool {
	return s.ACME != nil && (s.ACME.AuthorityCA != "" || a.IsGlobalUnicast() && !a.IsPrivate() && !sharedAddressSpace.Contains(a))
}

func (s *Settings) requestFor(name string) certRequest {
	w := certRequest{name: name}
	bare := strings.TrimPrefix(name, "*.")
	address, _ := netip.ParseAddr(name)
	switch {
	case strings.ContainsFunc(name, func(r rune) bool { return r >= 0x80 }):
		w.reason = "use the Punycode form of this name, which starts with xn--"
	case address.IsValid() && !s.OrdersAddress(address):
		w.reason = "a certificate for an IP address requires ACME (`cluster ingress enable -email ADDRESS`) and a public address: give the service a host name, or configure your own certificate files"
	case address.IsValid() && s.ACME.Challenge == challengeDNS:
		w.reason = "the dns-01 challenge cannot validate an IP address: remove challenge from the acme block"
	case address.IsValid() && s.ACME.Authority != "":
		w.source, w.issuer = route.SourceACME, s.ACME.Authority
	case strings.ContainsAny(bare, "*/ :") || bare == "":
		w.reason = "not a valid host name for a certificate"
	case slices.ContainsFunc(s.Inside, func(domain string) bool { return isInDomain(bare, domain) }):
		w.source, w.issuer = route.SourceInternal, internalIssuer
	case (s.ACME == nil || s.ACME.AuthorityCA == "") && !hostname.IsPublic(bare):
		w.reason = fmt.Sprintf("public CAs do not issue certificates for this name: to use the cluster's internal CA, run `cluster ingress enable -domain %s`, or add domains = [%[1]q] to a node's own ingress block", guessDomain(bare))
	case s.ACME == nil:
		w.reason = "ACME is not enabled: run `cluster ingress enable -email ADDRESS`, or add acme { } or certificate files to a node's own ingress block"
	case s.ACME.Authority == "":
		w.reason = "the acme block has no authority"
	case name != bare && !s.usesDNS01(name):
		w.reason = "wildcard certificates require the dns-01 challenge: set hook in the acme block to an executable that creates TXT records"
	default:
		w.source, w.issuer = route.SourceACME, s.ACME.Authority
	}
	return w
}

// internalIssuer is the issuer shown for internal names.
const internalIssuer = "the cluster's internal CA"

// guessDomain returns the likely internal domain of a name: home.lan for shop.home.lan, and lan for
// nas.lan.
func guessDomain(name string) string {
	labels := strings.Split(name, ".")
	return strings.Join(labels[len(labels)-min(2, max(1, len(labels)-1)):], ".")
}

// isInDomain reports whether name is the domain or a subdomain of it.
func isInDomain(name, domain string) bool {
	domain = normalizeDomain(domain)
	return name == domain || strings.HasSuffix(name, "."+domain) && domain != ""
}

// normalizeDomain returns the domain in lower case, without a wildcard or outer dots.
func normalizeDomain(domain string) string { return strings.ToLower(strings.Trim(domain, "*.")) }

// isCovered reports whether one of the certificates is valid for the name.
func isCovered(name string, certificates []route.Certificate) bool {
	for _, c := range certificates {
		if slices.Contains(c.Names, name) || strings.Contains(name, ".") && slices.Contains(c.Names, wildcardOf(name)) {
			return true
		}
	}
	return false
}

// wildcardOf returns the wildcard name that covers name and its siblings.
func wildcardOf(name string) string {
	_, parent, _ := strings.Cut(name, ".")
	return "*." + parent
}

// orderBackoff returns the delay after a number of consecutive failed orders. jitter is between 0
// and 1. Failures are costly: public CAs allow only five failed validations per name and hour.
func orderBackoff(failures int, transient bool, jitter float64) time.Duration {
	steps := []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 3 * time.Hour, 8 * time.Hour}
	if transient { // the CA has not counted a failure
		steps = []time.Duration{15 * time.Second, 30 * time.Second, time.Minute, 2 * time.Minute, 5 * time.Minute}
	}
	step := steps[min(max(failures, 1), len(steps))-1]
	return step + time.Duration(cmp.Or(jitter, 0)*float64(step)/4)
}
