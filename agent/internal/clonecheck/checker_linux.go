// This file implements the protocol that detects a duplicate node ID.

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
	"github.com/cluster/cluster/internal/timeutil"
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
	// Path is the route on the RPC port that [Checker] serves. Followed by a node ID, it returns
	// that node's known address; a starting node asks about its own ID and sends its [Instance] as
	// JSON in the parameter claimQuery. Without an ID, it returns the responder's own Instance,
	// which nodes with the same ID request from each other.
	Path       = "/v1/internal/whereabouts/"
	claimQuery = "claim"
	// movedRoundTimeout limits one round of queries after the data directory was moved, and
	// roundInterval is the delay between rounds.
	movedRoundTimeout = time.Second
	roundInterval     = 250 * time.Millisecond
	// maxResponseSize limits how much of a response is read, in bytes.
	maxResponseSize = 16 << 10
)

// idCheckResponse is the response to a query about a node ID.
type idCheckResponse struct {
	At        string     // the node's RPC address; empty if unknown
	Claimants []Instance `json:",omitempty"` // other instances that recently started under this ID
}

// Claim returns an error if another host runs under this node's ID, which means that one data
// directory is a copy of the other. It must finish before the node announces itself: two voters
// with one ID could elect two leaders in the same term.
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
			if err := c.cfg.Dir.SaveOrigin(origin); err != nil { // this only delays the next start by a few seconds
				c.cfg.Logger.Warn("cannot record the location of the data directory", "err", err)
			}
			return nil
		case stepYield:
			return c.conflictError(found)
		}
		if !timeutil.Sleep(ctx, roundInterval) {
			return ctx.Err()
		}
	}
}

// searchRound probes once every address where another instance might be. It returns the address of
// a running instance, if any, and whether a starting instance takes precedence.
func (c *Checker) searchRound(ctx context.Context, peerIDs []cluster.ID, moved bool) (found string, rival bool) {
	limit := searchTimeout
	if moved {
		limit = movedRoundTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex // guards found, rival and probed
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
			cancel() // no need for further probes
		}
	}
	if own, known := c.cfg.Directory.Address(c.cfg.Self); known {
		wg.Go(func() { probe(own) })
	}
	path := Path + c.cfg.Self.String() + c.queryString()
	for _, id := range peerIDs {
		wg.Go(func() {
			var resp idCheckResponse
			if c.cfg.Dialer.GetJSON(ctx, id, path, &resp) != nil {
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

// queryString returns the URL query that identifies this instance.
func (c *Checker) queryString() string {
	claim, _ := json.Marshal(c.self) // cannot fail: numbers and a string
	return "?" + claimQuery + "=" + url.QueryEscape(string(claim))
}

// conflictError is the error of a start that found another instance at the given address.
func (c *Checker) conflictError(at string) error {
	return cluster.Errorf(cluster.CodeConflict, "start node %s: another host, at %s, uses this node ID: %s and its data directory are copies of each other: "+
		"to replace that host, stop its agent first; otherwise run `%s` and rejoin with a join token",
		c.cfg.Self, at, c.cfg.Dir, c.cfg.Dir.RepairCommand("-new-node"))
}

// Identify returns the other instance with this node's ID that runs at the address. An error means
// that none was found there.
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
	if other.Nonce == c.self.Nonce { // this host has several addresses, or recently had another
		return Instance{}, fmt.Errorf("this node itself responds at %s", at)
	}
	return other, nil
}

// ServeHTTP serves [Path].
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
		if caller == id && claimed { // a node can only claim its own ID
			result.Claimants = c.starts.add(id, other, time.Now())
		}
		resp = result
	} else if caller == c.cfg.Self && other.Nonce != c.self.Nonce { // the caller will stop when it reads the response
		c.cfg.Logger.Error("another host has this node's ID and key: it is starting from a copy of this data directory", "node", c.cfg.Self, "peer", request.RemoteAddr)
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(resp); err != nil {
		c.cfg.Logger.Debug("cannot send response", "err", err)
	}
}

// cloneCheckInterval is the delay between checks while gossip reports a clone, and identifyTimeout
// limits each check.
const (
	cloneCheckInterval = time.Second
	identifyTimeout    = 2 * time.Second
)

// Watch checks the clones that gossip reports, until ctx is done. If this instance must give way,
// Watch returns the result of yield, which gets the clone's address. The agent must then neither
// vote nor run the same tasks as the clone.
func (c *Checker) Watch(ctx context.Context, g *gossip.Gossip, yield func(addr string) error) error {
	logged := map[string]bool{}
	for ctx.Err() == nil {
		clones := g.DuplicateHints()
		for _, at := range clones {
			timeoutCtx, cancel := context.WithTimeout(ctx, identifyTimeout)
			other, err := c.Identify(timeoutCtx, at)
			cancel()
			switch {
			case err != nil: // for example this node's previous address, which gossip eventually forgets
			case c.self.yieldsTo(other):
				return yield(at)
			case !logged[at]:
				logged[at] = true
				c.cfg.Logger.Error("another host uses this node's ID with a copy of its data directory; that agent must stop", "node", c.cfg.Self, "peer", at)
			}
		}
		if len(clones) > 0 {
			timeutil.Sleep(ctx, cloneCheckInterval)
			continue
		}
		select {
		case <-g.DuplicatesChanged():
		case <-ctx.Done():
		}
	}
	return nil
}
