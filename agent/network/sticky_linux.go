// This file keeps sticky ports from failing a node's other rules if its kernel cannot hash addresses.

package network

// probeHash returns an error unless the kernel accepts the rule that sticky ports need. It leaves no table.
func probeHash() error {
	t := nftTable{name: "cluster_probe"}
	conn, err := t.replace()
	if err != nil {
		return err
	}
	t.addRule(conn, t.addChain(conn, "probe", "", nil, nil), storeClientTurn(v4))
	conn.DelTable(t.table)
	return conn.Flush()
}

// canStickLocked reports whether ports can be sticky. Otherwise they are balanced like any other.
func (n *Networks) canStickLocked() bool {
	if !n.hashProbed {
		n.hashProbed = true
		if err := probeHash(); isUnsupported(err) {
			n.lacksHash = true
			n.config.Log.Warn("this kernel lacks the module nft_hash, so sticky ports are not sticky here: install it, and restart the agent", "err", err)
		}
	}
	return !n.lacksHash
}
