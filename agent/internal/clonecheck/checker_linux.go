package clonecheck

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// Config configures a [Checker].
type Config struct {
	Self      cluster.ID
	Address   string // the advertised RPC address
	Dir       datadir.Dir
	Directory Directory
	Dialer    *link.Dialer
	Logger    *slog.Logger
}

// Directory is the part of [peers.Directory] that a [Checker] uses.
type Directory interface {
	Address(cluster.ID) (string, bool)
	KnownExcept(cluster.ID) []cluster.ID
}

// Checker looks for clones of this node, and helps other nodes to find theirs.
type Checker struct {
	cfg    Config
	self   Instance // this agent; set by Claim
	starts recentStarts
}

// New returns a checker. Call Claim before any other method.
func New(c Config) *Checker { return &Checker{cfg: c} }

const (
	// Path is where a node is asked at which address it knows the node whose ID follows. That node adds who it is, as
	// JSON, as the value of claimQuery. Without an ID a node says who it is itself; it is asked so by those of its own ID.
	Path       = "/v1/internal/whereabouts/"
	claimQuery = "claim"
	// movedRoundTimeout bounds one round of questions of a node whose data directory was moved, and roundInterval is between two.
	movedRoundTimeout = time.Second
	roundInterval     = 250 * time.Millisecond
	// maxResponseSize bounds what is read of an answer.
	maxResponseSize = 16 << 10
)

// idCheckResponse is the answer about an ID.
type idCheckResponse struct {
	At        string     // host:port of that node's port 4647, "" if it is not known
	Claimants []Instance `json:",omitempty"` // others that started under this ID a moment ago
}

// Claim refuses the start if another machine is at work under this node's ID: one of the two data directories is a copy of the
// other, as of a virtual machine that was cloned. It comes before anybody hears of this node: two that vote under one ID
// could have two leaders elected in one term.
func (c *Checker) Claim(ctx context.Context) error {
	fingerprint, err := datadir.Fingerprint(filepath.Join(string(c.cfg.Dir), "node-id"))
	if err != nil {
		return err
	}
	start := time.Now()
	origin, moved := c.cfg.Dir.Origin().Update(fingerprint, start)
	c.self = Instance{At: c.cfg.Address, Moved: origin.Moved, Started: start.UnixNano(), Nonce: rand.Uint64()}
	peerIDs := c.cfg.Directory.KnownExcept(c.cfg.Self)
	peerIDs = peerIDs[:min(len(peerIDs), maxPeersQueried)]
	s := searchState{moved: moved, peers: len(peerIDs)}
	if moved && s.peers > 0 {
		c.cfg.Logger.Warn("the data directory was moved or copied; checking for another host with the same node ID before joining", "node", c.cfg.Self, "for", movedSearchTimeout.String())
	}
	for {
		found, rival := c.searchRound(ctx, peerIDs, moved)
		s.roundDone, s.found, s.elapsed = true, found, time.Since(start)
		if rival {
			s.rival, s.rivalAt = true, s.elapsed
		}
		switch s.next() {
		case stepClaim:
			if err := c.cfg.Dir.SaveOrigin(origin); err != nil { // which costs the next start some seconds
				c.cfg.Logger.Warn("cannot record the location of the data directory", "err", err)
			}
			return nil
		case stepYield:
			return c.conflictError(found)
		}
		select {
		case <-time.After(roundInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// searchRound looks, once, wherever another node with this one's ID may be: it returns where one answers, and whether another that
// starts just now goes first.
func (c *Checker) searchRound(ctx context.Context, peerIDs []cluster.ID, moved bool) (found string, rival bool) {
	limit := searchTimeout
	if moved {
		limit = movedRoundTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex // guards found, rival and met
	probed := map[string]bool{"": true, c.cfg.Address: true}
	probe := func(at string) {
		mu.Lock()
		seen := probed[at]
		probed[at] = true
		mu.Unlock()
		if seen {
			return
		}
		if _, err := c.Identify(ctx, at); err == nil {
			mu.Lock()
			found = at
			mu.Unlock()
			cancel() // the others need not go on
		}
	}
	if own, known := c.cfg.Directory.Address(c.cfg.Self); known {
		wg.Go(func() { probe(own) })
	}
	path := Path + c.cfg.Self.String() + c.queryString()
	for _, id := range peerIDs {
		wg.Go(func() {
			var resp idCheckResponse
			if c.cfg.Dialer.Ask(ctx, id, path, &resp) != nil {
				return
			}
			probe(resp.At)
			for _, other := range resp.Claimants[:min(len(resp.Claimants), maxInstances)] {
				if c.self.yieldsTo(other) {
					mu.Lock()
					rival = true
					mu.Unlock()
				}
				probe(other.At)
			}
		})
	}
	wg.Wait()
	return found, rival
}

// queryString is the query that says who this node is.
func (c *Checker) queryString() string {
	claim, _ := json.Marshal(c.self) // numbers and an address
	return "?" + claimQuery + "=" + url.QueryEscape(string(claim))
}

// conflictError is the error of a node that has to make way.
func (c *Checker) conflictError(at string) error {
	return cluster.Errorf(cluster.CodeConflict, "start node %s: another host, at %s, uses this node ID: %s and its data directory are copies of each other: "+
		"to replace that host, stop its agent first; otherwise move this directory away and rejoin with a join token", c.cfg.Self, at, c.cfg.Dir)
}

// Identify asks the node at the address, if its ID is this one's, who it is. An error says that there is no such node.
func (c *Checker) Identify(ctx context.Context, at string) (Instance, error) {
	conn, err := c.cfg.Dialer.DialAddress(ctx, at, link.ProtocolHTTP1)
	if err != nil {
		return Instance{}, err
	}
	defer conn.Close()
	if id, _ := conn.Peer(); id != c.cfg.Self {
		return Instance{}, fmt.Errorf("node %s responds at %s", id, at)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	request, err := http.NewRequest(http.MethodGet, link.URL(c.cfg.Self)+Path+c.queryString(), nil)
	if err != nil {
		return Instance{}, err
	}
	if err := request.Write(conn); err != nil {
		return Instance{}, err
	}
	resp, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxResponseSize)), request)
	if err != nil {
		return Instance{}, err
	}
	defer resp.Body.Close()
	var other Instance
	if err := json.NewDecoder(resp.Body).Decode(&other); err != nil {
		return Instance{}, fmt.Errorf("query the identity of the node at %s: %w", at, err)
	}
	if other.Nonce == c.self.Nonce { // the machine has several addresses, or had another one
		return Instance{}, fmt.Errorf("this node itself responds at %s", at)
	}
	return other, nil
}

// ServeHTTP says where this node knows another to be, and takes note of one that starts; or who it is itself.
func (c *Checker) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var other Instance
	claimed := json.Unmarshal([]byte(request.URL.Query().Get(claimQuery)), &other) == nil && len(other.At) <= maxAddressLen
	caller, _ := peers.Caller(request)
	var resp any = c.self
	if text := strings.TrimPrefix(request.URL.Path, Path); text != "" || request.Method != http.MethodGet {
		id, err := cluster.ParseID(text)
		if err != nil || request.Method != http.MethodGet {
			http.Error(w, errors.Join(err, errors.New("expected a GET request with a node ID")).Error(), http.StatusBadRequest)
			return
		}
		result := idCheckResponse{}
		result.At, _ = c.cfg.Directory.Address(id)
		if caller == id && claimed { // nobody claims another's ID
			result.Claimants = c.starts.add(id, other, time.Now())
		}
		resp = result
	} else if caller == c.cfg.Self && other.Nonce != c.self.Nonce { // it is told so, and ends
		c.cfg.Logger.Error("another host has this node's ID and key: it is starting from a copy of this data directory", "node", c.cfg.Self, "peer", request.RemoteAddr)
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(resp); err != nil {
		c.cfg.Logger.Debug("cannot send response", "err", err)
	}
}

// cloneCheckInterval is between two questions to another that is alive under this node's ID, and identifyTimeout what one may take.
const (
	cloneCheckInterval = time.Second
	identifyTimeout    = 2 * time.Second
)

// WatchClones ends this agent when another machine turns out to work under its node's ID and this one has to make way: it must
// neither vote nor run what the other runs.
func (c *Checker) Watch(ctx context.Context, g *gossip.Gossip, yield func(addr string) error) error {
	logged := map[string]bool{}
	version := uint64(0)
	for ctx.Err() == nil {
		clones := g.Twins()
		for _, at := range clones {
			timeoutCtx, cancel := context.WithTimeout(ctx, identifyTimeout)
			other, err := c.Identify(timeoutCtx, at)
			cancel()
			switch {
			case err != nil: // as after a change of this node's own address, which gossip forgets by and by
			case c.self.yieldsTo(other):
				return yield(at)
			case !logged[at]:
				logged[at] = true
				c.cfg.Logger.Error("another host uses this node's ID with a copy of its data directory; that agent must stop", "node", c.cfg.Self, "peer", at)
			}
		}
		if len(clones) > 0 {
			select {
			case <-time.After(cloneCheckInterval):
			case <-ctx.Done():
			}
			continue
		}
		if view, err := g.Wait(ctx, version); err == nil {
			version = view.Version
		}
	}
	return nil
}
