// This file writes and updates nftables tables atomically.

package network

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/firewall"
)

// nftTable is an nftables table that we own. Only its set elements change, unless it is rewritten.
type nftTable struct {
	name   string
	table  *nftables.Table
	sets   map[string]*nftables.Set
	chains []string
	rules  int
	// updateConn carries updates and is nil before the first. It stays open because closing it
	// waits for cleanup in the kernel, which takes many times longer than an update.
	updateConn *nftables.Conn
}

// replace starts a transaction that rewrites the whole table without affecting open connections.
// Nothing happens until the returned connection is flushed.
func (t *nftTable) replace() (*nftables.Conn, error) {
	conn, err := nftables.New()
	if err != nil {
		return nil, err
	}
	t.closeConn()
	*t = nftTable{name: t.name, table: &nftables.Table{Name: t.name, Family: nftables.TableFamilyINet}, sets: map[string]*nftables.Set{}}
	conn.AddTable(t.table) // so that the delete cannot fail
	conn.DelTable(t.table)
	conn.AddTable(t.table)
	return conn, nil
}

// HasNftables reports whether the kernel has nftables, without changing any rule.
func HasNftables() bool {
	_, err := new(nftables.Conn).ListTables()
	return !isUnsupported(err) && !errors.Is(err, unix.EINVAL)
}

// remove deletes the table. A missing table or a kernel without nftables is not an error.
func (t *nftTable) remove() error {
	conn, err := t.replace()
	if err != nil {
		return err
	}
	conn.DelTable(t.table)
	if err := conn.Flush(); err != nil && !isUnsupported(err) {
		return fmt.Errorf("remove firewall rules: %w", err)
	}
	return nil
}

// optionalTable is a table that exists only while an allocation needs it. T describes its contents.
type optionalTable[T any] struct {
	nftTable
	written  T // current kernel contents; nil if unknown or there is no table
	mayExist bool
}

// clear removes the table.
func (t *optionalTable[T]) clear() error {
	if !t.mayExist {
		return nil
	}
	var unknown T
	t.written = unknown
	err := t.remove()
	t.mayExist = err != nil
	return err
}

// isIntact reports whether the table has exactly the rules that were written. It does not check elements.
func (t *nftTable) isIntact() bool {
	n := 0
	for _, chain := range t.chains {
		count := firewall.CountOwnRules(&nftables.Chain{Name: chain, Table: t.table})
		if count < 0 {
			return false
		}
		n += count
	}
	return n == t.rules
}

// addSet adds an empty set.
func (t *nftTable) addSet(conn *nftables.Conn, s nftables.Set) error {
	s.Table = t.table
	t.sets[s.Name] = &s
	return conn.AddSet(&s, nil)
}

// addChain adds a chain. Without a hook it is a regular chain, reached only by jumps.
func (t *nftTable) addChain(conn *nftables.Conn, name string, kind nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority) *nftables.Chain {
	c := &nftables.Chain{Name: name, Table: t.table}
	if hook != nil {
		accept := nftables.ChainPolicyAccept
		c.Type, c.Hooknum, c.Priority, c.Policy = kind, hook, priority, &accept
	}
	t.chains = append(t.chains, name)
	return conn.AddChain(c)
}

func (t *nftTable) addRule(conn *nftables.Conn, c *nftables.Chain, parts ...[]expr.Any) {
	t.rules++
	firewall.AddOwnRule(conn, c, slices.Concat(parts...))
}

// addEndpointRules adds a rule that translates the destination to the address and port that parts load.
// There is one for TCP and one for UDP, because nft cannot load a translation of any protocol's port.
func (t *nftTable) addEndpointRules(conn *nftables.Conn, c *nftables.Chain, v addrFamily, parts ...[]expr.Any) {
	for _, protocol := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		t.addRule(conn, c, v.match(), matchL4Proto(protocol), slices.Concat(parts...), translateEndpoint(v))
	}
}

// lookup looks up the key that starts in reg1. For a map it stores the value there.
func (t *nftTable) lookup(set string, v addrFamily) []expr.Any {
	s := t.sets[set+v.suffix]
	return exprList(&expr.Lookup{SourceRegister: reg1, DestRegister: reg1, IsDestRegSet: s.IsMap, SetName: s.Name, SetID: s.ID})
}

// forEachBatch calls f with batches of the elements at the given keys, which must be sorted by set.
func (t *nftTable) forEachBatch(at []elementKey, of map[elementKey]elementValue, f func(*nftables.Set, []nftables.SetElement) error) error {
	const batch = 400 // always fits into one netlink message
	for len(at) > 0 {
		n := slices.IndexFunc(at, func(p elementKey) bool { return p.set != at[0].set })
		if n < 0 {
			n = len(at)
		}
		n = min(n, batch)
		set, some := t.sets[at[0].set], make([]nftables.SetElement, 0, n)
		for _, p := range at[:n] {
			e := nftables.SetElement{Key: []byte(p.key), Comment: of[p].comment}
			if set.IsMap {
				e.Val = []byte(of[p].value)
			}
			some = append(some, e)
		}
		if err := f(set, some); err != nil {
			return err
		}
		at = at[n:]
	}
	return nil
}

// commit adds the elements to their sets, and sends everything that is queued on conn.
func (t *nftTable) commit(conn *nftables.Conn, elements map[elementKey]elementValue) error {
	if err := t.forEachBatch(diffKeys(elements, nil), elements, conn.SetAddElements); err != nil {
		return err
	}
	return conn.Flush()
}

// update atomically applies the difference between two sets of elements.
func (t *nftTable) update(have, want map[elementKey]elementValue) (err error) {
	gone, added := diffKeys(have, want), diffKeys(want, have)
	if len(gone)+len(added) == 0 {
		return nil
	}
	if t.updateConn == nil {
		if t.updateConn, err = nftables.New(nftables.AsLasting()); err != nil {
			return err
		}
	}
	conn := t.updateConn
	defer func() {
		if err != nil { // unsent or unread messages would leak into the next update
			t.closeConn()
		}
	}()
	if err := t.forEachBatch(gone, have, conn.SetDeleteElements); err != nil {
		return err
	}
	if err := t.forEachBatch(added, want, conn.SetAddElements); err != nil {
		return err
	}
	return conn.Flush()
}

// closeConn closes the update connection. The table remains.
func (t *nftTable) closeConn() {
	if t.updateConn != nil {
		t.updateConn.CloseLasting()
		t.updateConn = nil
	}
}
