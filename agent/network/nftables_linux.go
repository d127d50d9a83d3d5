package network

import (
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
)

// nftTable is a table of ours in the kernel: rules that never change, and sets whose elements come and go.
type nftTable struct {
	name   string
	table  *nftables.Table
	sets   map[string]*nftables.Set
	chains []string
	rules  int
	// updateConn carries updates; nil: there was none yet. It stays open, as who closes one waits until the kernel has tidied up behind it, which takes many times as long as the update.
	updateConn *nftables.Conn
}

// replace begins to write the whole table in one step, which open connections do not notice. Nothing happens before the connection is flushed. Large is
// about how many elements there will be.
func (t *nftTable) replace(numElements int) (*nftables.Conn, error) {
	conn, err := newNFTConn(numElements)
	if err != nil {
		return nil, err
	}
	t.closeConn()
	*t = nftTable{name: t.name, table: &nftables.Table{Name: t.name, Family: nftables.TableFamilyINet}, sets: map[string]*nftables.Set{}}
	conn.AddTable(t.table) // so that there is one to delete
	conn.DelTable(t.table)
	conn.AddTable(t.table)
	return conn, nil
}

// largeBatch is how many elements fit into a usual buffer.
const largeBatch = 1000

// newNFTConn speaks to the kernel about packet rules. What is sent in one step must fit into its buffer.
func newNFTConn(numElements int) (*nftables.Conn, error) {
	const each = 256 // bytes for an element at most
	if numElements < largeBatch {
		return nftables.New()
	}
	return nftables.New(nftables.WithSockOptions(func(c *netlink.Conn) error { return c.SetWriteBuffer(numElements * each) }))
}

// remove deletes the table. One that is not there is no error, nor is a kernel that has none.
func (t *nftTable) remove() error {
	conn, err := t.replace(0)
	if err != nil {
		return err
	}
	conn.DelTable(t.table)
	if err := conn.Flush(); err != nil && !isUnsupported(err) {
		return fmt.Errorf("remove firewall rules: %w", err)
	}
	return nil
}

// isIntact reports whether all of our rules stand. Elements are not looked at.
func (t *nftTable) isIntact() bool {
	conn, err := nftables.New()
	if err != nil {
		return false
	}
	n := 0
	for _, chain := range t.chains {
		rules, err := conn.GetRules(t.table, &nftables.Chain{Name: chain, Table: t.table})
		if err != nil {
			return false
		}
		n += len(rules)
	}
	return n == t.rules
}

// addSet writes a set without elements.
func (t *nftTable) addSet(conn *nftables.Conn, s nftables.Set) error {
	s.Table = t.table
	t.sets[s.Name] = &s
	return conn.AddSet(&s, nil)
}

// addChain writes a chain. Without a hook others must lead to it.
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
	conn.AddRule(&nftables.Rule{Table: t.table, Chain: c, Exprs: slices.Concat(parts...)})
}

// lookup looks up what stands in the registers from the first on. In a map it leaves there what it found.
func (t *nftTable) lookup(set string, v addrFamily) []expr.Any {
	s := t.sets[set+v.suffix]
	return exprList(&expr.Lookup{SourceRegister: reg1, DestRegister: reg1, IsDestRegSet: s.IsMap, SetName: s.Name, SetID: s.ID})
}

// forEachBatch calls f for the elements at these places, which are ordered by their sets.
func (t *nftTable) forEachBatch(at []elementKey, of map[elementKey]elementValue, f func(*nftables.Set, []nftables.SetElement) error) error {
	const batch = 400 // fit into one message for certain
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

// update writes the differences between two states of some elements, all or none.
func (t *nftTable) update(have, want map[elementKey]elementValue) (err error) {
	gone, added := diffKeys(have, want), diffKeys(want, have)
	if len(gone)+len(added) == 0 {
		return nil
	}
	conn, err := t.connForUpdate(len(gone) + len(added))
	if err != nil {
		return err
	}
	defer func() {
		if err != nil { // what is not sent or not read would go with the next one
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

// connForUpdate is the connection for an update of so many elements.
func (t *nftTable) connForUpdate(numElements int) (conn *nftables.Conn, err error) {
	if numElements >= largeBatch {
		return newNFTConn(numElements)
	}
	if t.updateConn == nil {
		t.updateConn, err = nftables.New(nftables.AsLasting())
	}
	return t.updateConn, err
}

// closeConn closes the connection that is held. The table stays.
func (t *nftTable) closeConn() {
	if t.updateConn != nil {
		t.updateConn.CloseLasting()
		t.updateConn = nil
	}
}
