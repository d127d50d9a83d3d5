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
)

// Settings are what the operator says about certificates.
type Settings struct {
	Given  []Files
	ACME   *ACME    // nil: no authority is ever asked
	Inside []string // domains whose names get certificates of the cluster's own authority
}

// Files are where a certificate of the operator's own stands, in PEM. One file may have all of it; then Key is "".
type Files struct{ Certificate, Key string }

// ACME says which authority signs certificates, and how it is shown that names are the operator's.
type ACME struct {
	Authority   string // URL of its directory; "": nobody is asked
	AuthorityCA string // file with the certificates to trust when it is asked, in PEM; "": those of the machine
	Email       string // which the authority may write to; "": none
	Challenge   string // "http-01", "tls-alpn-01" or "dns-01"; "": dns-01 if there is a Hook, else the others in turn
	Hook        string // program that sets and removes records of dns-01
	KeyID, HMAC string // of an account that the authority knows from elsewhere; "": it needs none
}

// Config is what a Keeper works with.
type Config struct {
	Settings
	Node   string // ID of this node
	Store  Store  // what the ingress nodes share; nil: there are certificates of the operator's own alone
	Logger *slog.Logger
	// Resolver looks up whether a name points here before an authority is asked; nil: nobody does.
	Resolver Resolver
	// Addresses are those of the cluster's ingresses, as far as they are known; nil: none are.
	Addresses func() []netip.Addr
	// Transport carries questions to the authority; nil: a connection made for it.
	Transport http.RoundTripper
}

// Store is what the ingress nodes of a cluster share: records under keys, whose secrets servers keep sealed. Its methods may be called concurrently.
type Store interface {
	// Read waits until something differs from the state with that index (0: it does not wait), or for some minutes, and returns all records.
	Read(ctx context.Context, index uint64) (records []cluster.CertificateRecord, now uint64, err error)
	// Write puts the record in the place of the one whose Index it bears (0: there must be none), and returns its new index. One without Text
	// goes. CodeConflict: another node was first.
	Write(ctx context.Context, record cluster.CertificateRecord) (uint64, error)
}

// Keeper has the certificates for the names that an ingress serves. Its methods may be called concurrently.
type Keeper struct {
	Config
	changed      chan struct{}
	wake         chan struct{} // tells Run to look again
	loaded       chan struct{} // closed once what is shared is shown
	client       cachedClient
	internalCAMu sync.Mutex // held while the authority for names inside is looked for or made

	mu              sync.Mutex // guards what follows
	wanted          []string
	onDemand        []string  // names inside that clients have asked for, and no rule names
	limitLoggedAt   time.Time // when the log last said that there is no room for more of them
	certificates    []route.Certificate
	challenges      []route.Challenge
	ordering        []string            // as Ordering last was for those who hear of changes
	onDemandDomains []string            // as Signed was then
	validFileCerts  []route.Certificate // of the operator's own
	status          []cluster.CertificateStatus

	records        map[string]*cachedRecord // what is shared, by key
	recordsChanged chan struct{}            // closed when the records change
	storeQueried   bool                     // the store has answered, or failed to
	storeErr       error                    // why the servers say nothing about them; nil: they do
	deferredUntil  map[string]time.Time
	busy           map[string]bool
	challengeCerts map[string]route.Certificate // for tls-alpn-01, by token
}

// New returns a keeper that does nothing before Run.
func New(c Config) *Keeper {
	return &Keeper{Config: c, changed: make(chan struct{}, 1), wake: make(chan struct{}, 1), loaded: make(chan struct{}), recordsChanged: make(chan struct{}),
		records: map[string]*cachedRecord{}, deferredUntil: map[string]time.Time{}, busy: map[string]bool{}, challengeCerts: map[string]route.Certificate{}}
}

// Want says for which names there should be certificates, in place of those wanted before. Upper case and a dot at the end mean nothing.
func (m *Keeper) Want(names []string) {
	wanted := make([]string, 0, len(names))
	for _, name := range names {
		wanted = append(wanted, strings.ToLower(strings.TrimSuffix(name, ".")))
	}
	slices.Sort(wanted)
	wanted = slices.Compact(wanted)
	m.mu.Lock()
	same := slices.Equal(wanted, m.wanted)
	m.wanted = wanted
	m.mu.Unlock()
	if !same {
		notify(m.wake)
	}
}

// maxOnDemand is how many names inside get a certificate because clients have asked for them: strangers may think of any number.
const maxOnDemand = 200

// Meet has names get a certificate that clients have asked for. It is for names inside alone, and for no more of them than Signed has room for.
func (m *Keeper) Meet(names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range names {
		invalid := len(name) > 253 || strings.ContainsFunc(name, func(r rune) bool { return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789-_.", r) })
		if invalid || m.Settings.requestFor(name).source != route.Inside || slices.Contains(m.wanted, name) || slices.Contains(m.onDemand, name) {
			continue
		}
		if m.records[namePrefix+name] == nil && m.onDemandBudgetLocked() <= 0 {
			if now := time.Now(); now.Sub(m.limitLoggedAt) >= maxSleep { // strangers are not to fill the log either
				m.limitLoggedAt = now
				m.Logger.Warn("cannot issue a certificate for an internal name: clients requested too many names that are in no rule; add it to a Host rule", "name", name, "objects", maxOnDemand)
			}
			break
		}
		m.onDemand = append(m.onDemand, name)
		notify(m.wake)
	}
}

// onDemandBudgetLocked is how many guests more there may be, of all nodes.
func (m *Keeper) onDemandBudgetLocked() int {
	budget := maxOnDemand
	for key, cached := range m.records {
		if name, ok := strings.CutPrefix(key, namePrefix); ok && cached.currentStatus().Source == route.Inside {
			if _, named := slices.BinarySearch(m.wanted, name); !named {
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

// Signed are the domains whose names get a certificate by Meet now.
func (m *Keeper) Signed() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.onDemandDomainsLocked()
}

func (m *Keeper) onDemandDomainsLocked() (domains []string) {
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

// Certificates are those to show now. The caller does not change them.
func (m *Keeper) Certificates() []route.Certificate {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.certificates
}

// Challenges are what authorities ask for now by HTTP. The caller does not change them.
func (m *Keeper) Challenges() []route.Challenge {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.challenges
}

// Ordering are the names without a certificate that are getting one now, also those that Run has not heard of yet.
func (m *Keeper) Ordering() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.planInputLocked(time.Now())
	due := []certRequest(nil)
	if m.Store != nil && m.storeErr == nil {
		due, _ = planOrders(v)
	}
	return v.pendingNames(due)
}

// Changed gets a value after certificates, challenges, Ordering, Signed or what State tells have changed. It is for one reader.
func (m *Keeper) Changed() <-chan struct{} { return m.changed }

// Known is closed once Certificates are those that there are, as far as that can be found out now: before, there may be more.
func (m *Keeper) Known() <-chan struct{} { return m.loaded }

// State tells people of each certificate, by name. The caller does not change it.
func (m *Keeper) State() []cluster.CertificateStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.status
}

// notify has whoever reads the channel look again, and does not wait for him.
func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

const (
	// filePollInterval is how long a change of the operator's files may go unnoticed.
	filePollInterval = 3 * time.Second
	// maxSleep is how long nothing is looked at where nothing is due.
	maxSleep = time.Hour
)

// Run keeps the certificates until ctx ends.
func (m *Keeper) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	if m.Store != nil {
		work.Go(func() { m.watchStore(ctx) })
	}
	files := newFileCerts(m.Given, m.Logger)
	files.reload() // before anything is ordered: it may be there
	var watch <-chan time.Time
	if len(m.Given) > 0 {
		ticker := time.NewTicker(filePollInterval)
		defer ticker.Stop()
		watch = ticker.C
	}
	wake := time.NewTimer(0)
	defer wake.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-watch:
			if !files.reload() {
				continue
			}
		case <-wake.C:
			files.reload()
			if m.Store != nil && m.tryAcquire(gcKey) {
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
		wait := maxSleep
		if !wakeAt.IsZero() {
			wait = min(maxSleep, max(wakeAt.Sub(now), 10*time.Millisecond))
		}
		wake.Reset(wait)
	}
}

// tryAcquire marks work that is to be done once at a time, and reports whether it may be done now.
func (m *Keeper) tryAcquire(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.busy[name] || time.Now().Before(m.deferredUntil[name]) {
		return false
	}
	m.busy[name] = true
	return true
}

// release ends what was begun for the name.
func (m *Keeper) release(name string) {
	m.mu.Lock()
	delete(m.busy, name)
	m.mu.Unlock()
	notify(m.wake)
}

// process gets the certificate for a name, as far as that can be done now.
func (m *Keeper) process(ctx context.Context, w certRequest) {
	switch w.source {
	case route.Inside:
		m.issueInternal(ctx, w)
	case route.Ordered:
		m.order(ctx, w)
	default:
		m.retract(ctx, w)
	}
}

// postpone leaves the name alone for a while.
func (m *Keeper) postpone(name string, wait time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deferredUntil[name] = time.Now().Add(wait)
}

// reconcile takes stock, shows what there is, and says what to get.
func (m *Keeper) reconcile(files *fileCerts, now time.Time) (due []certRequest, wakeAt time.Time) {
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

// allNamesLocked are the names that rules name, and the guests that none does.
func (m *Keeper) allNamesLocked() []string {
	all := slices.Concat(m.wanted, m.onDemand)
	slices.Sort(all)
	return slices.Compact(all)
}

func (m *Keeper) planInputLocked(now time.Time) planInput {
	v := planInput{now: now, node: m.Node, names: m.wanted, requests: m.Settings.requestsFor(m.allNamesLocked(), m.validFileCerts), records: map[string]*cachedRecord{}, deferredUntil: m.deferredUntil, busy: m.busy}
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

// publishLocked has others see what there is now.
func (m *Keeper) publishLocked(v *planInput, files *fileCerts, certificates []route.Certificate) {
	status := files.status(m.Node, v.now)
	challenges := []route.Challenge{}
	proofs := map[string]route.Certificate{}
	for _, w := range v.requests {
		if cached := v.records[w.name]; cached != nil && !cached.Idle {
			status = append(status, cached.Status...)
		} else {
			status = append(status, m.placeholderStatusLocked(w))
		}
	}
	for name, cached := range v.records { // also of names that nobody wants here yet: others do, and authorities may ask any ingress
		if c, ok := cached.certificate(); ok && (v.now.Add(2*maxSleep).Before(c.Ends) || slices.Contains(m.wanted, name)) { // a guest that is asked for again gets another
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
	slices.SortFunc(challenges, func(a, b route.Challenge) int { return strings.Compare(a.Token, b.Token) })
	slices.SortStableFunc(status, func(a, b cluster.CertificateStatus) int { return slices.Compare(a.Names, b.Names) })
	slices.SortStableFunc(certificates, func(a, b route.Certificate) int { return slices.Compare(a.Names, b.Names) })
	ordering, signed := v.pendingNames(nil), m.onDemandDomainsLocked()
	if slices.Equal(ordering, m.ordering) && slices.Equal(signed, m.onDemandDomains) && reflect.DeepEqual(certificates, m.certificates) && reflect.DeepEqual(status, m.status) && slices.Equal(challenges, m.challenges) {
		return
	}
	m.certificates, m.challenges, m.ordering, m.onDemandDomains, m.status = certificates, challenges, ordering, signed, status
	notify(m.changed)
}

// placeholderStatusLocked tells people of a name about which nothing is shared.
func (m *Keeper) placeholderStatusLocked(w certRequest) cluster.CertificateStatus {
	s := cluster.CertificateStatus{Names: []string{w.name}, Source: w.source, From: w.issuer, Trouble: w.reason}
	if w.reason == "" && m.storeErr != nil {
		s.Trouble = "cannot fetch it from the servers: " + m.storeErr.Error()
	}
	return s
}
