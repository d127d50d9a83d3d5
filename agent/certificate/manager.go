// This file implements the certificate manager: its API and its main loop.

package certificate

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Settings are the operator's certificate settings. Given lists the custom certificates.
type Settings struct {
	Given  []Files
	ACME   *ACME    // nil disables ACME
	Inside []string // domains whose names get certificates from the internal CA
}

// Files are the paths of a custom certificate and its key, in PEM format. Key is "" if one file
// contains both.
type Files struct{ Certificate, Key string }

// ACME configures the CA that issues certificates, and the challenges that prove control of a name.
type ACME struct {
	Authority   string // URL of the ACME directory; "" disables orders
	AuthorityCA string // PEM file with the CAs that verify the directory's TLS certificate; "" uses the host's
	Email       string // contact address for the CA; optional
	Challenge   string // "http-01", "tls-alpn-01" or "dns-01"; "" is dns-01 if Hook is set, else the other two in turn
	Hook        string // executable that creates and removes dns-01 records
	KeyID, HMAC string // external account binding; "" if the CA does not require it
	Profile     string // certificate profile; "" is the CA's default

	// PropagationTimeout limits the wait for a dns-01 record to reach the authoritative DNS servers.
	// Zero disables the wait.
	PropagationTimeout time.Duration
	// Resolvers are the space-separated DNS resolvers for dns-01 lookups, as IP addresses with an
	// optional port. "" selects Config.HostResolvers.
	Resolvers   string
	IgnoreCNAME bool // the hook gets the _acme-challenge name even if that is an alias
}

// Config configures a [Manager].
type Config struct {
	Settings
	Node   string // ID of this node
	Store  Store  // state shared by the ingress nodes; if nil, only custom certificates are served
	Logger *slog.Logger
	Clock  *hostclock.Clock // nothing is ordered or deleted while it is behind; may be nil
	// Resolver checks that a name points to an ingress before it is ordered. Nil disables the
	// check.
	Resolver Resolver
	// HostResolvers returns the host's DNS resolvers (host:port). It may be nil.
	HostResolvers func() []string
	// Addresses returns the known addresses of the cluster's ingress nodes. It may be nil.
	Addresses func() []netip.Addr
	// Transport sends requests to the CA. If it is nil, a default transport is used.
	Transport http.RoundTripper
}

// Store holds the records that the ingress nodes share. The servers encrypt their secrets at rest.
// Its methods may be called concurrently.
type Store interface {
	// Read is a blocking query that returns all records and the current index. It waits until the
	// state differs from index, or for a few minutes. It does not wait if index is 0.
	Read(ctx context.Context, index uint64) (records []cluster.CertificateRecord, now uint64, err error)
	// Write replaces the record if the stored index equals record.Index (0 if it must not exist),
	// and returns the new index. A record without Text is deleted. CodeConflict means that another
	// node wrote first.
	Write(ctx context.Context, record cluster.CertificateRecord) (uint64, error)
}

// Manager obtains and renews the certificates for the names that an ingress serves. It is safe for
// concurrent use.
type Manager struct {
	Config
	changed      chan struct{}
	wake         chan struct{} // wakes Run
	loaded       chan struct{} // closed once the shared certificates are published
	client       cachedClient
	exchange     dnsExchange // tests replace it
	internalCAMu sync.Mutex  // held while an internal CA is looked up or created

	mu              sync.Mutex // guards the fields below
	wanted          []string
	onDemand        []string  // internal names that clients requested and that are in no rule
	limitLoggedAt   time.Time // when reaching maxOnDemand was last logged
	certificates    []route.Certificate
	challenges      []route.Challenge
	ordering        []string            // the last published result of Ordering
	validating      []string            // the last published result of Validating
	onDemandDomains []string            // the last published result of [Manager.OnDemandDomains]
	validFileCerts  []route.Certificate // unexpired custom certificates
	status          []cluster.CertificateStatus
	requests        requestCache

	records        map[string]*cachedRecord // cache of the store, by key
	recordsChanged chan struct{}            // closed when records changes
	storeQueried   bool                     // the first read of the store has succeeded or failed
	storeErr       error                    // the error of the last read; nil if it succeeded
	deferredUntil  map[string]time.Time
	busy           map[string]bool
	challengeCerts map[string]route.Certificate // tls-alpn-01 certificates, by token
	ariChecks      map[string]ariCheck          // by name
}

// New returns a [Manager]. It does nothing until Run is called.
func New(c Config) *Manager {
	return &Manager{Config: c, changed: make(chan struct{}, 1), wake: make(chan struct{}, 1), loaded: make(chan struct{}), recordsChanged: make(chan struct{}),
		records: map[string]*cachedRecord{}, deferredUntil: map[string]time.Time{}, busy: map[string]bool{}, challengeCerts: map[string]route.Certificate{},
		ariChecks: map[string]ariCheck{}, exchange: exchangeDNS}
}

// SetNames replaces the set of names that need certificates. Case and a trailing dot are ignored.
func (m *Manager) SetNames(names []string) {
	wanted := make([]string, 0, len(names))
	for _, name := range names {
		wanted = append(wanted, strings.ToLower(strings.TrimSuffix(name, ".")))
	}
	slices.Sort(wanted)
	wanted = slices.Compact(wanted)
	m.mu.Lock()
	same := m.wanted != nil && slices.Equal(wanted, m.wanted) // the first call releases this node's report
	m.wanted = wanted
	m.mu.Unlock()
	if !same {
		wakeup.Send(m.wake)
	}
}

func (m *Manager) isWantedLocked(name string) bool {
	_, found := slices.BinarySearch(m.wanted, name)
	return found
}

// maxOnDemand limits the number of on-demand certificates, because unauthenticated clients can
// request any number of names.
const maxOnDemand = 200

// RequestOnDemand requests on-demand certificates for names that clients asked for. It accepts only
// internal names, and at most maxOnDemand of them across the cluster.
func (m *Manager) RequestOnDemand(names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range names {
		invalid := len(name) > 253 || strings.ContainsFunc(name, func(r rune) bool { return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789-_.", r) })
		if invalid || m.Settings.requestFor(name).source != route.SourceInternal || m.isWantedLocked(name) || slices.Contains(m.onDemand, name) {
			continue
		}
		if m.records[namePrefix+name] == nil && m.onDemandBudgetLocked() <= 0 {
			if now := time.Now(); now.Sub(m.limitLoggedAt) >= maxSleep { // clients must not be able to flood the log either
				m.limitLoggedAt = now
				m.Logger.Warn("cannot issue a certificate for an internal name: clients requested too many names that are in no rule; add it to a Host rule", "name", name, "objects", maxOnDemand)
			}
			break
		}
		m.onDemand = append(m.onDemand, name)
		wakeup.Send(m.wake)
	}
}

// onDemandBudgetLocked returns how many more on-demand certificates may be issued, across all
// nodes.
func (m *Manager) onDemandBudgetLocked() int {
	budget := maxOnDemand
	for key, cached := range m.records {
		if name, ok := strings.CutPrefix(key, namePrefix); ok && cached.currentStatus().Source == route.SourceInternal {
			if !m.isWantedLocked(name) {
				budget--
			}
		}
	}
	for _, name := range m.onDemand {
		if m.records[namePrefix+name] == nil {
			budget--
		}
	}
	return budget
}

// OnDemandDomains returns the domains in which [Manager.RequestOnDemand] can currently issue
// certificates.
func (m *Manager) OnDemandDomains() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.onDemandDomainsLocked()
}

func (m *Manager) onDemandDomainsLocked() (domains []string) {
	if m.Store == nil || m.storeErr != nil || m.onDemandBudgetLocked() <= 0 {
		return nil
	}
	for _, domain := range m.Inside {
		if domain = normalizeDomain(domain); domain != "" {
			domains = append(domains, domain)
		}
	}
	return domains
}

// Certificates returns the certificates to serve. The caller must not modify the result.
func (m *Manager) Certificates() []route.Certificate {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.certificates
}

// Challenges returns the pending http-01 challenge responses. The caller must not modify the
// result.
func (m *Manager) Challenges() []route.Challenge {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.challenges
}

// Ordering returns the names that have no certificate and are getting one, including those that Run
// has not processed yet.
func (m *Manager) Ordering() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.planInputLocked(time.Now())
	due := []certRequest(nil)
	if m.Store != nil && m.storeErr == nil {
		due, _ = planOrders(v)
	}
	return v.pendingNames(due)
}

// Validating returns the names that a CA may validate with the http-01 challenge, including those
// that Run has not processed yet.
func (m *Manager) Validating() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.planInputLocked(time.Now())
	return v.validatingNames(&m.Settings)
}

// Changed returns a channel that receives a value after the result of Certificates, Challenges,
// Ordering, Validating, [Manager.OnDemandDomains] or State changes. It supports one reader.
func (m *Manager) Changed() <-chan struct{} { return m.changed }

// Loaded returns a channel that is closed once the initial load has succeeded or failed. Until then,
// Certificates may be incomplete.
func (m *Manager) Loaded() <-chan struct{} { return m.loaded }

// State returns the status of each certificate, sorted by name. The caller must not modify the
// result.
func (m *Manager) State() []cluster.CertificateStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.status
}

const (
	// filePollInterval is how often custom certificate files are checked for changes.
	filePollInterval = 3 * time.Second
	// maxSleep is the longest time that Run sleeps when nothing is due.
	maxSleep = time.Hour
)

// Run loads, orders and renews certificates until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	if m.Store != nil {
		work.Go(func() { m.watchStore(ctx) })
	}
	files := newFileCerts(m.Given, m.Logger)
	files.reload() // before any order, because a file may cover the name
	var watch <-chan time.Time
	if len(m.Given) > 0 {
		ticker := time.NewTicker(filePollInterval)
		defer ticker.Stop()
		watch = ticker.C
	}
	wake := time.NewTimer(0)
	defer wake.Stop()
	clockChanged := m.Clock.Changed()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-clockChanged:
			clockChanged = m.Clock.Changed()
		case <-watch:
			if !files.reload() {
				continue
			}
		case <-wake.C:
			files.reload()
			if m.Store != nil && !m.Clock.IsBehind() && m.tryAcquire(gcKey) {
				work.Go(func() {
					m.collectGarbage(ctx, time.Now())
					m.postpone(gcKey, maxSleep)
					m.release(gcKey)
				})
			}
		case <-m.wake:
		}
		now := time.Now()
		due, wakeAt := m.reconcile(files, now)
		for _, w := range due {
			work.Go(func() {
				m.process(ctx, w)
				m.release(w.name)
			})
		}
		if report := m.newReport(files, now); report != nil {
			work.Go(func() {
				m.writeReport(ctx, report)
				m.release(nodePrefix)
			})
		}
		checks, nextCheck := m.takeARIChecks(now)
		if len(checks) > 0 {
			work.Go(func() {
				m.checkRenewalInfo(ctx, checks)
				m.release(ariKey)
			})
		}
		wakeAt = earliest(wakeAt, nextCheck)
		wait := maxSleep
		if !wakeAt.IsZero() {
			wait = min(maxSleep, max(wakeAt.Sub(now), 10*time.Millisecond))
		}
		wake.Reset(wait)
	}
}

// tryAcquire marks the work for name as in progress. It reports false if that work is already
// running or is postponed.
func (m *Manager) tryAcquire(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.busy[name] || time.Now().Before(m.deferredUntil[name]) {
		return false
	}
	m.busy[name] = true
	return true
}

// release marks the work for name as finished.
func (m *Manager) release(name string) {
	m.mu.Lock()
	delete(m.busy, name)
	m.mu.Unlock()
	wakeup.Send(m.wake)
}

// process issues or orders the certificate for a name, or updates its status if it has no issuer.
func (m *Manager) process(ctx context.Context, w certRequest) {
	switch w.source {
	case route.SourceInternal:
		m.issueInternal(ctx, w)
	case route.SourceACME:
		m.order(ctx, w)
	default:
		m.retract(ctx, w)
	}
}

// postpone stops this node from working on the name for the given time.
func (m *Manager) postpone(name string, wait time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deferredUntil[name] = time.Now().Add(wait)
}

// reconcile publishes the current certificates, and returns the requests to process and the time to
// run again.
func (m *Manager) reconcile(files *fileCerts, now time.Time) (due []certRequest, wakeAt time.Time) {
	fromFiles, valid := files.certificates(), files.unexpired(now)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.validFileCerts = valid
	v := m.planInputLocked(now)
	if m.Store != nil {
		due, wakeAt = planOrders(v)
		if until := m.deferredUntil[nodePrefix]; until.After(now) && (wakeAt.IsZero() || until.Before(wakeAt)) {
			wakeAt = until
		}
	}
	for _, w := range due {
		m.busy[w.name] = true
	}
	m.publishLocked(&v, files, fromFiles)
	if m.storeQueried || m.Store == nil {
		select {
		case <-m.loaded:
		default:
			close(m.loaded)
		}
	}
	return due, wakeAt
}

// requestsLocked returns the requests for the names from rules and the on-demand names, sorted by name. The
// caller must not modify the result.
func (m *Manager) requestsLocked() []certRequest {
	c := &m.requests
	if !slices.Equal(c.wanted, m.wanted) || !slices.Equal(c.onDemand, m.onDemand) || !reflect.DeepEqual(c.fileCerts, m.validFileCerts) {
		names := slices.Concat(m.wanted, m.onDemand)
		slices.Sort(names)
		*c = requestCache{m.wanted, slices.Clone(m.onDemand), m.validFileCerts, m.Settings.requestsFor(slices.Compact(names), m.validFileCerts)}
	}
	return c.all
}

// requestCache holds the requests, and what they were computed from.
type requestCache struct {
	wanted, onDemand []string
	fileCerts        []route.Certificate
	all              []certRequest
}

func (m *Manager) planInputLocked(now time.Time) planInput {
	v := planInput{now: now, clockBehind: m.Clock.IsBehind(), node: m.Node, names: m.wanted, requests: m.requestsLocked(), records: map[string]*cachedRecord{}, deferredUntil: m.deferredUntil, busy: m.busy}
	for key, cached := range m.records {
		if name, ok := strings.CutPrefix(key, namePrefix); ok {
			v.records[name] = cached
		}
	}
	if account := m.records[m.accountKey()]; account != nil {
		v.caBackoffUntil = account.Next
	}
	return v
}

// publishLocked updates the results of the accessor methods, and signals Changed if they differ.
func (m *Manager) publishLocked(v *planInput, files *fileCerts, certificates []route.Certificate) {
	status := slices.Grow(files.status(m.Node, v.now), len(v.requests))
	challenges := []route.Challenge{}
	proofs := map[string]route.Certificate{}
	for _, w := range v.requests {
		if cached := v.records[w.name]; cached != nil && !cached.Idle {
			status = append(status, cached.Status...)
		} else {
			status = append(status, m.placeholderStatusLocked(w))
		}
	}
	for name, cached := range v.records { // include names that only other nodes want, because the CA may contact any ingress
		if c, ok := cached.certificate(); ok && (v.now.Add(2*maxSleep).Before(c.Ends) || m.isWantedLocked(name)) { // an on-demand certificate near its expiry is reissued when a client requests it
			certificates = append(certificates, c)
		}
		for _, a := range cached.Answers {
			switch a.Kind {
			case challengeHTTP:
				challenges = append(challenges, route.Challenge{Name: name, Token: a.Token, Answer: a.Answer})
			case challengeTLSALPN:
				if challengeCert, ok := m.challengeCertLocked(name, a.Token); ok {
					proofs[a.Token] = challengeCert
					certificates = append(certificates, challengeCert)
				}
			}
		}
	}
	m.challengeCerts = proofs
	lists.Sort(challenges, func(a, b route.Challenge) int { return strings.Compare(a.Token, b.Token) })
	lists.SortStable(status, func(a, b cluster.CertificateStatus) int { return slices.Compare(a.Names, b.Names) })
	lists.SortStable(certificates, func(a, b route.Certificate) int { return slices.Compare(a.Names, b.Names) })
	ordering, signed := v.pendingNames(nil), m.onDemandDomainsLocked()
	validating := v.validatingNames(&m.Settings)
	if slices.Equal(ordering, m.ordering) && slices.Equal(validating, m.validating) && slices.Equal(signed, m.onDemandDomains) && reflect.DeepEqual(certificates, m.certificates) && slices.EqualFunc(status, m.status, equalStatus) && slices.Equal(challenges, m.challenges) {
		return
	}
	m.certificates, m.challenges, m.ordering, m.onDemandDomains, m.status = certificates, challenges, ordering, signed, status
	m.validating = validating
	wakeup.Send(m.changed)
}

func equalStatus(a, b cluster.CertificateStatus) bool { return a.Like(b) && a.Node == b.Node }

// placeholderStatusLocked returns the status of a name that has no shared record.
func (m *Manager) placeholderStatusLocked(w certRequest) cluster.CertificateStatus {
	s := cluster.CertificateStatus{Names: []string{w.name}, Source: w.source, From: w.issuer, Trouble: w.reason}
	if w.reason == "" && m.storeErr != nil {
		s.Trouble = "cannot fetch it from the servers: " + m.storeErr.Error()
	}
	return s
}
