package network

import (
	"net/netip"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Both the transactions and the kernel's responses exceed the default socket buffers.
func TestLargeTableIsWrittenAndUpdated(t *testing.T) {
	const numRules, numElements = 2000, 20_000
	host := newTestHost(t)
	t.Cleanup(host.flushRules)
	addresses := func(next netip.Addr) map[elementKey]elementValue {
		all := map[elementKey]elementValue{}
		for ; len(all) < numElements; next = next.Next() {
			all[elementKey{"addresses", string(next.AsSlice())}] = elementValue{}
		}
		return all
	}
	before, after := addresses(netip.MustParseAddr("10.1.0.0")), addresses(netip.MustParseAddr("10.2.0.0"))

	table := nftTable{name: "large"}
	defer table.closeConn()
	conn, err := table.replace()
	check(t, err)
	check(t, table.addSet(conn, nftables.Set{Name: "addresses", KeyType: nftables.TypeIPAddr}))
	chain := table.addChain(conn, "unused", "", nil, nil)
	for range numRules {
		table.addRule(conn, chain, matchL4Proto(unix.IPPROTO_TCP), verdictExpr(expr.VerdictAccept, ""))
	}
	check(t, table.commit(conn, before))
	check(t, table.update(before, after))

	if !table.isIntact() {
		t.Error("the table does not have all its rules")
	}
	elements, err := conn.GetSetElements(table.sets["addresses"])
	check(t, err)
	for _, e := range elements {
		delete(after, elementKey{"addresses", string(e.Key)})
	}
	if len(elements) != numElements || len(after) > 0 {
		t.Errorf("the set has %d elements, and lacks %d of the %d new ones", len(elements), len(after), numElements)
	}
}
